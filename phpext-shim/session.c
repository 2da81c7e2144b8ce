/*
 * The session save handler "coatcheck".
 *
 * PHP calls its functions in this order:
 *
 *     open -> [create_sid or validate_sid] -> read -> ... -> write or update_timestamp -> close
 *
 * After session_destroy() it calls destroy instead of write, and after session_abort() and
 * read_and_close nothing. session_reset() calls open again without a close. After an exception in a
 * subclass of SessionHandler there is no close. Every function can be called again.
 *
 * read sends session.open, which takes the lock and returns the data. write sends session.commit,
 * which stores the data and releases the lock in one step.
 *
 *  - A session that can't be read is never treated as empty: read fails.
 *  - A write sends the fence of its read. If it is refused, the lock is released all the same.
 *  - A forked child neither releases nor stores the session of its parent.
 *
 * The handler does not use PS(). It needs only its arguments and mod_data, which is one struct per
 * thread, outside the request's heap. So a missing close leaves neither a lock (coat_end_request)
 * nor memory (coat_session_forget).
 */

#include "session.h"
#include "php_coatcheck.h"
#include "php_coatcheck_compat.h"

/* Raises a warning. It shows only six characters of the session id, because the full id is a
 * credential. */
static void coat_warn(const coat_session *session, const char *id, const char *what, const char *why)
{
	php_error_docref(
		NULL, E_WARNING, "coatcheck at %s: session %.6s\xE2\x80\xA6 %s: %s", session->settings.socket, id, what, why);
}

static const char *coat_refusal(const coat_error *err)
{
	static const char *const texts[][2] = {
		{"superseded", "refused as superseded: the lease of this request ran out and the lock was granted to another "
					   "request since; nothing was overwritten"},
		{"destroyed", "refused as destroyed: another request destroyed the session after this one had read it; it "
					  "stays destroyed"},
		{"forgotten", "refused as forgotten: the lock of this request ended so long ago that the daemon cannot "
					  "know whether another request got it; nothing was overwritten"},
	};

	if (err->outcome_unknown && strcmp(err->reason, "superseded") == 0) {
		return "the connection broke during the write, and another request has locked the session since";
	}
	for (int i = 0; i < 3; i++) {
		if (strcmp(texts[i][0], err->reason) == 0) {
			return texts[i][1];
		}
	}
	return err->message;
}

/* Warns about a failed step. Without an answer, the step may have been carried out. */
static void coat_warn_failed(const coat_session *session, const char *id, const char *step, const coat_error *err)
{
	bool unknown = err->outcome_unknown || err->kind == COAT_ERROR_UNREACHABLE;
	char what[64];

	snprintf(what, sizeof(what), unknown ? "is perhaps not %s (the outcome is unknown)" : "is not %s", step);
	coat_warn(session, id, what, coat_refusal(err));
}

/* Warns that the lock was not granted, and says what the request does instead. */
static void coat_warn_busy(const coat_session *session)
{
	static const char *const consequences[] = {
		[COAT_UNLOCKED] = "this request continues without the lock, and the changes of both are merged "
						  "(coatcheck.lock_failure=unlocked)",
		[COAT_FAIL] = "the session is not started (coatcheck.lock_failure=fail)",
		[COAT_READONLY] = "this request continues without the lock and its changes will be dropped "
						  "(coatcheck.lock_failure=readonly)",
	};
	char what[64], why[sizeof(session->holder) + 160];

	snprintf(what, sizeof(what), "is busy after %.1f s of waiting", (double)session->waited_ms / 1000);
	snprintf(why, sizeof(why), "%s; %s", session->holder, consequences[session->settings.lock_failure]);
	coat_warn(session, session->id, what, why);
}

/* Returns true if another request has the lock, and the changes of this one must be dropped. */
static bool coat_is_readonly(const coat_session *session)
{
	return session->wants_lock && !session->locked && session->settings.lock_failure == COAT_READONLY;
}

/* Accepts the same ids as PHP's files handler. */
static bool coat_id_is_valid(zend_string *id)
{
	static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789,-";

	return ZSTR_LEN(id) >= 1 && ZSTR_LEN(id) <= COAT_ID_MAX && strspn(ZSTR_VAL(id), allowed) == ZSTR_LEN(id);
}

static bool coat_check_id(coat_session *session, zend_string *id)
{
	if (coat_id_is_valid(id)) {
		return true;
	}
	php_error_docref(NULL, E_WARNING,
		"coatcheck at %s: the session id is empty, longer than %d characters or has characters other than A-Z, a-z, "
		"0-9, \"-\" and \",\"; nothing was sent",
		session->settings.socket, COAT_ID_MAX);
	return false;
}

PHP_FUNCTION(coatcheck_session_label)
{
	coat_session *session = COAT_G(session);
	zend_string *text;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(text)
	ZEND_PARSE_PARAMETERS_END();

	if (coat_forward_to_package(INTERNAL_FUNCTION_PARAM_PASSTHRU, "setLabel")) {
		return;
	}
	if (ZSTR_LEN(text) > COAT_LABEL_MAX) {
		zend_argument_value_error(1, "must be at most %d bytes long", COAT_LABEL_MAX);
		RETURN_THROWS();
	}
	if (!session || !session->is_read || session->pid != coat_pid || coat_is_readonly(session)) {
		RETURN_FALSE;
	}
	if (session->label.length != ZSTR_LEN(text) || memcmp(session->label.text, ZSTR_VAL(text), ZSTR_LEN(text)) != 0) {
		coat_label_set(&session->label, ZSTR_VAL(text), ZSTR_LEN(text), true);
	}
	RETURN_TRUE;
}

static void coat_session_free(coat_session *session)
{
	coat_set_data(session, NULL);
	coat_give_up(session);
	if (COAT_G(session) == session) {
		COAT_G(session) = NULL;
	}
	pefree(session, 1);
}

void coat_session_forget(void)
{
	if (COAT_G(session)) {
		coat_session_free(COAT_G(session));
	}
	COAT_G(old_label).length = 0;
}

PS_CLOSE_FUNC(coatcheck)
{
	coat_session *session = PS_GET_MOD_DATA();

	if (session) {
		/* session_regenerate_id() opens a new session next, which gets the label. */
		if (session->label.length > 0 && coat_find_call("session_regenerate_id")) {
			COAT_G(old_label) = session->label;
		}
		coat_release(session);
		coat_session_free(session);
	}
	PS_SET_MOD_DATA(NULL);
	return SUCCESS;
}

PS_OPEN_FUNC(coatcheck)
{
	coat_session *session;
	char problem[256];

	/* session_reset() opens again without a close. The old session must be closed first, or we
	 * would wait for our own lock. */
	PS_SET_MOD_DATA(COAT_G(session));
	ps_close_coatcheck(mod_data);

	session = pecalloc(1, sizeof(*session), 1);
	session->pid = coat_pid;
	if (!coat_settings_load(&session->settings, COAT_SAVE_PATH(save_path), problem, sizeof(problem))) {
		pefree(session, 1);
		php_error_docref(NULL, E_WARNING, "coatcheck: session.save_path: %s", problem);
		return FAILURE;
	}
	if (COAT_G(old_label).length > 0 && coat_find_call("session_regenerate_id")) {
		coat_label_set(&session->label, COAT_G(old_label).text, COAT_G(old_label).length, true);
	}
	COAT_G(old_label).length = 0;
	COAT_G(session) = session;
	PS_SET_MOD_DATA(session);
	return SUCCESS;
}

PS_READ_FUNC(coatcheck)
{
	coat_session *session = PS_GET_MOD_DATA();

	if (!session || !coat_check_id(session, key)) {
		return FAILURE;
	}
	if (!session->is_ahead || !coat_is_current(session, key)) {
		coat_open_session(session, key);
	}
	session->is_ahead = false;
	if (session->is_read ? session->wants_lock && !session->locked : session->err.kind == COAT_ERROR_BUSY) {
		coat_warn_busy(session);
	} else if (!session->is_read) {
		coat_warn(session, session->id, "is not read", session->err.message);
	}
	if (!session->is_read) {
		return FAILURE;
	}
	*val = zend_string_copy(session->data);
	return SUCCESS;
}

static zend_result coat_write(coat_session *session, zend_string *data, zend_long maxlifetime)
{
	coat_error err;

	if (coat_send_commit(session, data, maxlifetime, &err)) {
		return SUCCESS;
	}
	if (err.kind == COAT_ERROR_NONE) {
		coat_error_set(&err, COAT_ERROR_INTERNAL, "the daemon did not store it");
	}
	coat_warn_failed(session, session->id, "written", &err);
	return FAILURE;
}

/* Writes a session that was not read, through SessionHandler. It first asks for the session's
 * fence, without a lock. The current session keeps its own token and fence. */
static zend_result coat_write_other(
	const coat_session *session, zend_string *id, zend_string *data, zend_long maxlifetime)
{
	coat_session other = {.settings = session->settings, .pid = session->pid};
	zend_result result = FAILURE;

	coat_set_current(&other, id);
	if (coat_send_open(&other, false)) {
		result = coat_write(&other, data, maxlifetime);
	} else {
		coat_warn(&other, other.id, "is not written", other.err.message);
	}
	coat_set_data(&other, NULL);
	return result;
}

/* Returns the reason why this process can't write the session now, or NULL. */
static const char *coat_find_obstacle(const coat_session *session, zend_string *id, bool is_touch)
{
	if (session->pid != coat_pid) {
		return "it belongs to the process that forked this one";
	}
	if (coat_is_current(session, id) && !session->is_read) {
		return "reading it failed before";
	}
	if (coat_is_current(session, id) && coat_is_readonly(session) && !is_touch) {
		return "another request holds its lock, and the changes of this one are dropped "
			   "(coatcheck.lock_failure=readonly)";
	}
	return NULL;
}

/* Stores the session. For an unchanged session, is_touch is set: its lifetime is extended, and it
 * is only written if it does not exist any more. */
static zend_result coat_save(
	coat_session *session, zend_string *id, zend_string *data, zend_long maxlifetime, bool is_touch)
{
	const char *obstacle;
	coat_error err;

	if (!session || !coat_check_id(session, id)) {
		return FAILURE;
	}
	obstacle = coat_find_obstacle(session, id, is_touch);
	if (obstacle) {
		coat_warn(session, ZSTR_VAL(id), "is not written", obstacle);
		return FAILURE;
	}
	if (!coat_is_current(session, id)) {
		return coat_write_other(session, id, data, maxlifetime);
	}
	if (is_touch && coat_send_commit(session, NULL, maxlifetime, &err)) {
		return SUCCESS;
	}
	if (is_touch && err.kind != COAT_ERROR_NONE) {
		coat_warn_failed(session, session->id, "extended", &err);
		return FAILURE;
	}
	return coat_is_readonly(session) ? SUCCESS : coat_write(session, data, maxlifetime);
}

PS_WRITE_FUNC(coatcheck)
{
	return coat_save(PS_GET_MOD_DATA(), key, val, maxlifetime, false);
}

PS_UPDATE_TIMESTAMP_FUNC(coatcheck)
{
	const coat_session *session = PS_GET_MOD_DATA();

	if (session && session->pid != coat_pid) {
		return SUCCESS; /* the parent process extends the lifetime */
	}
	return coat_save(PS_GET_MOD_DATA(), key, val, maxlifetime, true);
}

PS_DESTROY_FUNC(coatcheck)
{
	coat_session *session = PS_GET_MOD_DATA();
	coat_error err;
	bool with_token;

	if (!session || !coat_check_id(session, key)) {
		return FAILURE;
	}
	/* If a fatal error interrupts the decoding of a session, PHP destroys the session before the
	 * PHP request shuts down. No script runs in between, so this is never a logout. */
	if ((CG(unclean_shutdown) || COAT_LACKS_MEMORY()) && !(EG(flags) & EG_FLAGS_IN_SHUTDOWN)) {
		coat_warn(session, ZSTR_VAL(key), "is kept",
			"a fatal error ended the request while PHP decoded it; is memory_limit large enough for it?");
		return SUCCESS;
	}
	with_token = session->token_out && session->pid == coat_pid && coat_is_current(session, key);
	coat_ask(session, "session.destroy", ZSTR_VAL(key), with_token, &err);
	if (err.kind != COAT_ERROR_NONE) {
		coat_warn_failed(session, ZSTR_VAL(key), "destroyed", &err);
		return FAILURE;
	}
	return SUCCESS;
}

/* Nothing to do: the daemon removes expired sessions itself. */
PS_GC_FUNC(coatcheck)
{
	*nrdels = 0;
	return 0;
}

/*
 * Says whether a session with this id exists. If no session is open yet, PHP reads this one next.
 * So it is opened now, and read only takes the result.
 *
 * If the daemon can't be asked, the id counts as valid, and read fails. Otherwise PHP would send a
 * new cookie in strict mode, and a short outage would log out all users.
 */
PS_VALIDATE_SID_FUNC(coatcheck)
{
	coat_session *session = PS_GET_MOD_DATA();
	coat_error err;

	if (!session || !coat_id_is_valid(key) || strcmp(session->fresh_id, ZSTR_VAL(key)) == 0) {
		return FAILURE;
	}
	if (session->id[0] && !(session->is_ahead && coat_is_current(session, key))) {
		return coat_ask(session, "session.exists", ZSTR_VAL(key), false, &err) || err.kind != COAT_ERROR_NONE ? SUCCESS
		                                                                                                      : FAILURE;
	}
	if (!session->is_ahead) {
		session->is_ahead = true;
		coat_open_session(session, key);
	}
	if (!session->is_read || session->is_found) {
		return SUCCESS;
	}
	coat_release(session);
	session->is_ahead = false;
	session->is_read = false;
	session->id[0] = '\0';
	return FAILURE;
}

/* The id is random enough that no session has it. So validate_sid needs no request for it. */
PS_CREATE_SID_FUNC(coatcheck)
{
	coat_session *session = PS_GET_MOD_DATA();
	zend_string *id = php_session_create_id(mod_data);

	if (id && session) { /* SessionHandler::create_sid() may be called without an open */
		snprintf(session->fresh_id, sizeof(session->fresh_id), "%s", ZSTR_VAL(id));
	}
	return id;
}

const ps_module coat_session_module = {PS_MOD_UPDATE_TIMESTAMP(coatcheck)};

PHP_FUNCTION(coatcheck_session_info)
{
	const coat_session *session = COAT_G(session);

	ZEND_PARSE_PARAMETERS_NONE();
	if (!session || !session->is_read) {
		RETURN_NULL();
	}
	array_init(return_value);
	add_assoc_bool(return_value, "locked", coat_confirm_lock(session));
	add_assoc_stringl(return_value, "token_prefix", (char *)session->token, session->locked ? 6 : 0);
	add_assoc_long(return_value, "fence", session->fence);
	add_assoc_long(return_value, "waited_ms", session->waited_ms);
}
