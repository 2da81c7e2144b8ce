#include "src/session/trial.h"
#include "php_coatcheck.h"

#define COAT_TRIAL_TIMEOUT_MS 250
#define COAT_TRIAL_RETRY_DELAY_MS 10000

ZEND_TLS int64_t coat_retry_locks_at_ms;
ZEND_TLS int64_t coat_retry_daemon_at_ms;

void coat_trial_apply(coat_settings *settings)
{
	settings->is_trial = true;
	settings->connect_timeout_ms = MIN(settings->connect_timeout_ms, COAT_TRIAL_TIMEOUT_MS);
	settings->timeout_ms = MIN(settings->timeout_ms, COAT_TRIAL_TIMEOUT_MS);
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
	coat_error_set(batch->err, COAT_ERROR_CONNECTION,
		"%s: this request has given up on the daemon after an earlier failure; nothing was sent", batch->method);
	return false;
}

bool coat_trial_execute(coat_batch *batch)
{
	batch->fail_fast = true;
	if (coat_now_ms() < coat_retry_daemon_at_ms) {
		return coat_execute_without_waiting(batch);
	}
	if (coat_batch_execute(batch)) {
		return true;
	}
	if (coat_is_outage(batch->err)) {
		coat_retry_daemon_at_ms = coat_now_ms() + COAT_TRIAL_RETRY_DELAY_MS;
	}
	return false;
}

zend_long coat_trial_lock_wait_ms(void)
{
	return MIN(COAT_G(settings).lock_wait_ms, COAT_TRIAL_TIMEOUT_MS);
}

bool coat_trial_has_given_up_on_locks(void)
{
	return coat_now_ms() < coat_retry_locks_at_ms;
}

void coat_trial_give_up_on_locks(void)
{
	coat_retry_locks_at_ms = coat_now_ms() + COAT_TRIAL_RETRY_DELAY_MS;
}

void coat_trial_reset(void)
{
	coat_retry_locks_at_ms = 0;
	coat_retry_daemon_at_ms = 0;
}
