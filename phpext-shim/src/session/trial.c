#include "src/session/trial.h"
#include "php_coatcheck.h"

#define COAT_TRIAL_TIMEOUT_MS 50
#define COAT_TRIAL_PAUSE_S 10

/* This outlives the PHP request. With threads, each has its own. */
ZEND_TLS int64_t coat_paused_until_ms;

void coat_trial_apply(coat_settings *settings)
{
	settings->is_trial = true;
	settings->lock_wait_ms = 0;
	settings->lock_failure = COAT_POLICY_UNLOCKED;
}

static bool coat_is_outage(const coat_error *err)
{
	return err->kind == COAT_ERROR_CONNECTION || err->kind == COAT_ERROR_TIMEOUT ||
	       err->kind == COAT_ERROR_UNAVAILABLE || err->kind == COAT_ERROR_UNREACHABLE;
}

/* A release is still sent, because a worker would otherwise keep the lock after the daemon recovers. */
static bool coat_execute_without_waiting(coat_batch *batch)
{
	if (batch->force_send && batch->conn->locks) {
		batch->connect_timeout_ms = 0;
		batch->timeout_ms = 0;
		return coat_batch_execute(batch);
	}
	coat_error_set(batch->err, COAT_ERROR_CONNECTION, "%s: the trial is paused; nothing was sent", batch->method);
	return false;
}

static void coat_start_pause(const coat_batch *failed)
{
	zend_string *line = zend_strpprintf(0,
		"coatcheck migration (trial): failed to reach coatcheck; skipping it for %d s: coatcheck at %s: %s",
		COAT_TRIAL_PAUSE_S, failed->conn->socket, failed->err->message);

	coat_paused_until_ms = coat_now_ms() + COAT_TRIAL_PAUSE_S * 1000LL;
	php_log_err_with_severity(ZSTR_VAL(line), LOG_WARNING);
	zend_string_release(line);
}

bool coat_trial_execute(coat_batch *batch)
{
	batch->fail_fast = true;
	if (coat_trial_is_paused()) {
		return coat_execute_without_waiting(batch);
	}
	batch->connect_timeout_ms = MIN(batch->connect_timeout_ms, COAT_TRIAL_TIMEOUT_MS);
	batch->timeout_ms = MIN(batch->timeout_ms, COAT_TRIAL_TIMEOUT_MS);
	if (coat_batch_execute(batch)) {
		return true;
	}
	if (coat_is_outage(batch->err)) {
		coat_start_pause(batch);
	}
	return false;
}

bool coat_trial_is_paused(void)
{
	return coat_now_ms() < coat_paused_until_ms;
}
