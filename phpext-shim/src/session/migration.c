/*
 * The "coatcheck_migration" save handler. It writes sessions both to coatcheck and to the built-in
 * handler that coatcheck.migration_handler names. coatcheck.migration_stage selects the primary, which
 * serves them; the other store is the secondary. The Composer packages' DualWriteHandler follows the
 * same rules for handlers written in PHP:
 *
 *  - Every stage reads coatcheck first and writes it last. Its lock therefore covers the old store,
 *    and hosts in different stages exclude each other, except in a trial (see trial.h).
 *  - The primary gets the calls that it would get alone, and its results, warnings and exceptions
 *    reach the application. The secondary's failures are only logged.
 *  - A session that was ended in coatcheck is destroyed in the old store when a request reads it.
 *  - A store that could not be read is not written, but a logout is still attempted there.
 *  - A request that has the waiters' temporary copy uses coatcheck alone, except for its logout.
 *
 * Error and signal handlers can close or destroy the session during any call to a store. The state is
 * therefore static, each call checks that its store is still open, and callbacks retain the ID.
 */

#include "src/session/migration.h"
#include "src/log_limit.h"
#include "src/session/handle.h"
#include "src/session/store.h"
#include "src/session/trial.h"
#include "ext/standard/html.h"
#include "ext/standard/php_string.h"
#include "zend_observer.h"

#define COAT_CAUSE_MAX 400
#define COAT_LOG_LINE_MAX 1024

typedef enum {
	COAT_STAGE_TRIAL,
	COAT_STAGE_SHADOW,
	COAT_STAGE_LIVE,
	COAT_STAGE_INVALID,
} coat_stage;

static const char *const coat_stage_names[] = {
	[COAT_STAGE_TRIAL] = "trial",
	[COAT_STAGE_SHADOW] = "shadow",
	[COAT_STAGE_LIVE] = "live",
};

static const char *const coat_action_names[] = {
	[COAT_STORE_OPEN] = "open",
	[COAT_STORE_CLOSE] = "close",
	[COAT_STORE_READ] = "read",
	[COAT_STORE_WRITE] = "write",
	[COAT_STORE_TOUCH] = "write",
	[COAT_STORE_DESTROY] = "destroy",
	[COAT_STORE_GC] = "expire",
};

ZEND_TLS struct {
	coat_stage stage;
	coat_store old;
	coat_store coatcheck;
	zend_string *read_id; /* the session to which the stores' data belongs, or NULL */
} migration;

static bool coat_is_live(void)
{
	return migration.stage == COAT_STAGE_LIVE;
}

static coat_store *coat_primary(void)
{
	return coat_is_live() ? &migration.coatcheck : &migration.old;
}

static coat_store *coat_secondary(void)
{
	return coat_is_live() ? &migration.old : &migration.coatcheck;
}

static const char *coat_secondary_name(void)
{
	return coat_is_live() ? "the old store" : "coatcheck";
}

static zend_result coat_select_primary_result(bool of_old_store, bool of_coatcheck)
{
	return (coat_is_live() ? of_coatcheck : of_old_store) ? SUCCESS : FAILURE;
}

/* Returns coatcheck's session if it has loaded `id`, or NULL. */
static coat_session *coat_find_session(zend_string *id)
{
	coat_session *session = migration.coatcheck.is_open ? migration.coatcheck.mod_data : NULL;

	return session && session->is_loaded && coat_is_current(session, id) ? session : NULL;
}

static bool coat_uses_temporary_copy(zend_string *id)
{
	const coat_session *session = coat_find_session(id);

	return session && session->copy != 0;
}

static bool coat_was_read(zend_string *id)
{
	return migration.read_id && zend_string_equals(migration.read_id, id);
}

static bool coat_were_both_read(zend_string *id)
{
	return coat_was_read(id) && migration.old.data && migration.coatcheck.data;
}

static bool coat_stores_differ(zend_string *id)
{
	return coat_were_both_read(id) && !zend_string_equals(migration.old.data, migration.coatcheck.data);
}

static void coat_discard_read(void)
{
	coat_replace_string(&migration.read_id, NULL);
	coat_replace_string(&migration.old.data, NULL);
	coat_replace_string(&migration.coatcheck.data, NULL);
}

/* Writes one line to PHP's error log without calling the application's error handler. */
static ZEND_ATTRIBUTE_FORMAT(printf, 1, 2) void coat_log(const char *format, ...)
{
	char line[COAT_LOG_LINE_MAX];
	size_t length = snprintf(line, sizeof(line), "coatcheck migration (%s): ", coat_stage_names[migration.stage]);
	va_list arguments;

	va_start(arguments, format);
	vsnprintf(line + length, sizeof(line) - length, format, arguments);
	va_end(arguments);
	line[strcspn(line, "\r\n")] = '\0';
	php_log_err_with_severity(line, LOG_WARNING);
}

/* `id` is NULL if the failure concerns no particular session. */
static void coat_log_failure(const char *action, zend_string *id, const char *cause)
{
	bool is_paused = migration.stage == COAT_STAGE_TRIAL && coat_trial_is_paused();
	zend_string *redacted;

	if (is_paused || !coat_claim_log_line(COAT_LOG_SECONDARY_FAILURE)) {
		return;
	}
	if (!id || ZSTR_LEN(id) == 0) {
		coat_log("failed to %s sessions in %s: %.*s", action, coat_secondary_name(), COAT_CAUSE_MAX, cause);
		return;
	}
	redacted = php_str_to_str(cause, strlen(cause), ZSTR_VAL(id), ZSTR_LEN(id), ZEND_STRL("[ID]"));
	coat_log("failed to %s session %s in %s: %.*s", action, coat_handle_of(ZSTR_VAL(id), ZSTR_LEN(id)).text,
		coat_secondary_name(), COAT_CAUSE_MAX, ZSTR_VAL(redacted));
	zend_string_release(redacted);
}

/* Overwrites the value in every occurrence of `option`, which has the form name=value. A message may quote
 * only its beginning, and an earlier call may have overwritten that. */
static void coat_mask_option(zend_string *message, const char *option, size_t length)
{
	size_t value_offset = strcspn(option, "=") + 1;

	for (size_t i = 0; value_offset < length && i + value_offset < ZSTR_LEN(message); i++) {
		char *quoted = ZSTR_VAL(message) + i;

		if (memcmp(quoted, option, value_offset) != 0) {
			continue;
		}
		for (size_t j = value_offset; j < length && (quoted[j] == option[j] || quoted[j] == '*'); j++) {
			quoted[j] = '*';
		}
	}
}

/* With html_errors, PHP escapes a warning before anything else sees it, including the log. */
static void coat_mask_escaped_option(zend_string *message, const char *option, size_t length)
{
	zend_string *escaped = php_escape_html_entities_ex(
		(const unsigned char *)option, length, false, ENT_COMPAT | ENT_HTML_SUBSTITUTE_ERRORS, NULL, true, true);

	if (escaped) {
		coat_mask_option(message, ZSTR_VAL(escaped), ZSTR_LEN(escaped));
		zend_string_release(escaped);
	}
}

/* PHP quotes session.save_path whenever a handler fails, so a failure of coatcheck or a wrong setting
 * would reveal the password of a healthy Redis. Observers run before an error is handled or logged. */
static void coat_mask_passwords(int type, zend_string *file, uint32_t line, zend_string *message)
{
	bool is_migrating = migration.coatcheck.module != NULL;
	bool is_shared = ZSTR_IS_INTERNED(message) || GC_REFCOUNT(message) > 1;

	if (!is_migrating || is_shared) {
		return;
	}
	for (const char *option = COAT_INI_STRING("session.save_path"); *option; option += strspn(option, "?&, ")) {
		bool is_credential = strncmp(option, "auth", strlen("auth")) == 0 ||
		                     strncmp(option, "stream[passphrase]", strlen("stream[passphrase]")) == 0;
		size_t length = strcspn(option, is_credential ? "&" : "?&, ");

		if (is_credential) {
			coat_mask_option(message, option, length);
		}
		if (is_credential && !(type & E_FATAL_ERRORS)) { /* memory may be exhausted */
			coat_mask_escaped_option(message, option, length);
		}
		option += length;
	}
}

/* Reports whether coatcheck, as the secondary, has rejected a write for a reason that needs no
 * operator: it would undo a login or logout, or a trial was denied the lock. */
static bool coat_is_expected_rejection(const coat_store_call *call)
{
	const char *reason = COAT_G(session_error);

	if (coat_is_live() || call->action != COAT_STORE_WRITE) {
		return false;
	}
	return strcmp(reason, "destroyed") == 0 || (migration.stage == COAT_STAGE_TRIAL && strcmp(reason, "conflict") == 0);
}

static bool coat_call_store(coat_store *store, coat_store_call *call)
{
	zend_string *cause;
	bool has_succeeded;

	if (!store->is_open && call->action != COAT_STORE_OPEN) {
		return false;
	}
	if (store == coat_primary()) {
		return coat_store_execute(store, call);
	}
	has_succeeded = coat_store_execute_quietly(store, call, &cause);
	if (!has_succeeded && !coat_is_expected_rejection(call)) {
		coat_log_failure(
			coat_action_names[call->action], call->id, cause ? ZSTR_VAL(cause) : "its handler returned false");
	}
	coat_replace_string(&cause, NULL);
	return has_succeeded;
}

/* Sets store->data. */
static void coat_read_store(coat_store *store, zend_string *id)
{
	coat_store_call call = {.action = COAT_STORE_READ, .id = id, .maxlifetime = PS(gc_maxlifetime)};

	coat_replace_string(&store->data, NULL);
	if (coat_call_store(store, &call)) {
		coat_replace_string(&store->data, call.data ? call.data : ZSTR_EMPTY_ALLOC());
	}
}

static void coat_compare_stores(zend_string *id)
{
	if (!coat_were_both_read(id)) {
		return;
	}
	if (!coat_stores_differ(id)) { /* a second copy would count against memory_limit */
		coat_replace_string(&migration.old.data, zend_string_copy(migration.coatcheck.data));
	} else if (ZSTR_LEN(coat_secondary()->data) == 0 && coat_claim_log_line(COAT_LOG_MISSING_SESSION)) {
		coat_log(
			"session %s was missing from %s", coat_handle_of(ZSTR_VAL(id), ZSTR_LEN(id)).text, coat_secondary_name());
	}
}

static bool coat_was_ended(zend_string *id)
{
	const coat_session *session = coat_find_session(id);

	return session && session->was_ended;
}

/* Must follow a read, because the files handler destroys only what it has open. A failure does not reach the
 * application, which gets no session either way. */
static void coat_end_in_old_store(zend_string *id)
{
	coat_store_call call = {.action = COAT_STORE_DESTROY, .id = id};
	zend_string *cause;

	if (!migration.old.is_open) {
		return;
	}
	if (!coat_store_execute_quietly(&migration.old, &call, &cause) && coat_claim_log_line(COAT_LOG_SECONDARY_FAILURE)) {
		coat_log("failed to end session %s in the old store", coat_handle_of(ZSTR_VAL(id), ZSTR_LEN(id)).text);
	}
	coat_replace_string(&cause, NULL);
}

/* Returns the version to serve, which the store retains, or NULL on failure. */
static zend_string *coat_read_both(zend_string *id)
{
	coat_read_store(&migration.coatcheck, id);
	if (coat_uses_temporary_copy(id)) {
		return migration.coatcheck.data;
	}
	if (EG(exception) || (coat_is_live() && !migration.coatcheck.data)) {
		return NULL;
	}
	coat_read_store(&migration.old, id);
	if (coat_was_ended(id) && migration.old.data && ZSTR_LEN(migration.old.data) > 0) {
		coat_end_in_old_store(id);
		coat_read_store(&migration.old, id); /* the destroy has released its lock */
		coat_replace_string(&migration.old.data, ZSTR_EMPTY_ALLOC());
	}
	coat_compare_stores(id);
	return coat_primary()->data;
}

/* Returns what coatcheck has now, without moving its lock. On failure, logs that the old store has
 * missed `action`, and returns NULL. */
static zend_string *coat_fetch_latest(const coat_session *session, zend_string *id, const char *action)
{
	coat_session reader = {.settings = session->settings, .pid = session->pid};

	coat_set_current(&reader, id);
	if (!coat_send_open(&reader, COAT_OPEN_UNLOCKED)) {
		coat_log_failure(action, id, reader.err.message);
	}
	return reader.data;
}

/* Without the lock, the stores also differ while another request writes them. A copy must not undo
 * that write, and the old store has no conditional one. */
static bool coat_copy_to_old_store(const coat_session *session, coat_store_call call)
{
	if (session->lock != COAT_LOCK_GRANTED) {
		zend_string *latest = coat_fetch_latest(session, call.id, "write");
		bool is_current = latest && zend_string_equals(latest, call.data);

		coat_replace_string(&latest, NULL);
		if (!is_current) {
			return false;
		}
	}
	call.action = COAT_STORE_WRITE;
	return coat_call_store(&migration.old, &call);
}

/* Keeps the lock. A copy that loses against a concurrent write or logout is no longer needed. */
static bool coat_copy_to_coatcheck(coat_session *session, zend_string *id)
{
	coat_error err;

	if (session->pid != coat_pid) {
		return false; /* the parent process copies its session */
	}
	if (coat_send_copy(session, migration.old.data, PS(gc_maxlifetime), &err)) {
		return true;
	}
	if (strcmp(err.reason, "conflict") != 0 && strcmp(err.reason, "destroyed") != 0) {
		coat_log_failure("write", id, err.message);
	}
	return false;
}

/* A touch copies the session to a secondary that has another version, because some visitors only read. */
static bool coat_save_to_store(coat_store *store, coat_store_call *call)
{
	coat_session *session = coat_find_session(call->id);
	bool has_read_failed = coat_was_read(call->id) && !store->data;
	bool needs_copy = call->action == COAT_STORE_TOUCH && store == coat_secondary() && coat_stores_differ(call->id);

	if (has_read_failed && store == coat_secondary()) {
		return false;
	}
	if (!needs_copy || !session) {
		return coat_call_store(store, call);
	}
	if (store == &migration.old) {
		return coat_copy_to_old_store(session, *call);
	}
	/* The touch sets the label and releases the lock. */
	return coat_copy_to_coatcheck(session, call->id) && coat_call_store(store, call);
}

/* The old store has no fencing, so it has accepted the write that coatcheck has rejected. */
static void coat_revert_old_store(const coat_session *session, coat_store_call call)
{
	call.data = coat_fetch_latest(session, call.id, "revert");
	if (!call.data) {
		return;
	}
	call.action = ZSTR_LEN(call.data) > 0 ? COAT_STORE_WRITE : COAT_STORE_DESTROY;
	coat_call_store(&migration.old, &call);
	zend_string_release(call.data);
}

/* Saves to coatcheck as the primary, after the old store. If an error handler throws on the warning
 * about a rejected final write, that is a fatal error, which must not skip the revert. */
static bool coat_save_or_revert(coat_store_call *call)
{
	const coat_session *session;
	volatile bool has_failed = false;
	volatile bool has_returned = false;

	zend_try
	{
		has_failed = !coat_save_to_store(&migration.coatcheck, call);
		has_returned = true;
	}
	zend_end_try();
	session = coat_find_session(call->id);
	if (session && (has_failed || session->was_rejected)) {
		coat_revert_old_store(session, *call);
	}
	if (!has_returned) {
		zend_bailout();
	}
	return !has_failed;
}

static zend_result coat_save_to_both(coat_store_call *call)
{
	bool is_in_old_store, is_in_coatcheck;

	if (coat_uses_temporary_copy(call->id)) {
		return coat_select_primary_result(true, coat_call_store(&migration.coatcheck, call));
	}
	is_in_old_store = coat_save_to_store(&migration.old, call);
	if (!is_in_old_store && !coat_is_live()) {
		return FAILURE;
	}
	if (coat_is_live() && is_in_old_store) {
		is_in_coatcheck = coat_save_or_revert(call);
	} else {
		is_in_coatcheck = coat_save_to_store(&migration.coatcheck, call);
	}
	return coat_select_primary_result(is_in_old_store, is_in_coatcheck);
}

static zend_result coat_save(coat_store_action action, zend_string *id, zend_string *data, zend_long maxlifetime)
{
	coat_store_call call = {.action = action, .id = id, .data = data, .maxlifetime = maxlifetime};
	zend_result result;

	if (coat_is_wait_interrupted()) {
		return FAILURE; /* $_SESSION is still empty */
	}
	zend_string_addref(id);
	result = coat_save_to_both(&call);
	zend_string_release(id);
	return result;
}

static coat_stage coat_find_stage(void)
{
	const char *name = COAT_INI_STRING("coatcheck.migration_stage");

	for (coat_stage stage = 0; stage < COAT_STAGE_INVALID; stage++) {
		if (strcmp(name, coat_stage_names[stage]) == 0) {
			return stage;
		}
	}
	return COAT_STAGE_INVALID;
}

/* Returns NULL unless the setting names a loaded handler that keeps sessions outside coatcheck. */
static const ps_module *coat_find_old_handler(void)
{
	const ps_module *module = _php_find_ps_module(COAT_INI_STRING("coatcheck.migration_handler"));
	bool is_ours = module == &coat_session_module || module == &coat_migration_module;

	return module && !is_ours && strcmp(module->s_name, "user") != 0 ? module : NULL;
}

bool coat_migrates_from_files(void)
{
	return strcasecmp(COAT_INI_STRING("coatcheck.migration_handler"), "files") == 0;
}

zend_string *coat_check_migration_settings(void)
{
	/* An invalid prefix fails only coatcheck's store, so that a trial keeps serving. */
	bool has_prefix = COAT_G(settings).prefix_length > 0 || COAT_G(settings).is_prefix_invalid;

	if (!coat_find_old_handler()) {
		return zend_strpprintf(0,
			"coatcheck.migration_handler = \"%s\" is invalid; expected the old session.save_handler, whose extension "
			"must be loaded: files, redis, rediscluster or memcached",
			COAT_INI_STRING("coatcheck.migration_handler"));
	}
	if (coat_find_stage() == COAT_STAGE_INVALID) {
		return zend_strpprintf(0, "coatcheck.migration_stage = \"%s\" is invalid; expected trial, shadow or live",
			COAT_INI_STRING("coatcheck.migration_stage"));
	}
	if (!has_prefix && !coat_migrates_from_files()) {
		return zend_strpprintf(0,
			"coatcheck.prefix is required to migrate from %s; set it to a name that only this site uses, so that "
			"sites do not accept each other's cookies",
			COAT_INI_STRING("coatcheck.migration_handler"));
	}
	return NULL;
}

PS_CLOSE_FUNC(coatcheck_migration)
{
	coat_store_call call = {.action = COAT_STORE_CLOSE};
	bool is_old_store_closed = coat_call_store(&migration.old, &call);
	bool is_coatcheck_closed = coat_call_store(&migration.coatcheck, &call);

	coat_discard_read();
	PS_SET_MOD_DATA(NULL); /* last, so that PHP calls again after a fatal error */
	return coat_select_primary_result(is_old_store_closed, is_coatcheck_closed);
}

PS_OPEN_FUNC(coatcheck_migration)
{
	coat_store_call call = {.action = COAT_STORE_OPEN, .session_name = session_name};
	zend_string *error;

	if (!coat_check_can_open()) {
		return FAILURE;
	}
	ps_close_coatcheck_migration(mod_data); /* session_reset() reopens without closing */
	migration.coatcheck.module = &coat_session_module;
	error = coat_check_migration_settings();
	if (error) {
		php_error_docref(NULL, E_WARNING, "%s", ZSTR_VAL(error));
		zend_string_release(error);
		return FAILURE;
	}
	migration.stage = coat_find_stage();
	migration.old.module = coat_find_old_handler();
	PS_SET_MOD_DATA(&migration);

	call.save_path = coat_migrates_from_files() ? save_path : NULL;
	if (coat_call_store(&migration.coatcheck, &call)) {
		COAT_G(session)->is_migrating = true;
		if (migration.stage == COAT_STAGE_TRIAL) {
			coat_trial_apply(&COAT_G(session)->settings);
		}
	}
	call.save_path = save_path;
	coat_call_store(&migration.old, &call);
	if (!coat_primary()->is_open) {
		ps_close_coatcheck_migration(mod_data);
		return FAILURE;
	}
	return SUCCESS;
}

PS_READ_FUNC(coatcheck_migration)
{
	bool is_file_name = coat_id_is_valid(key) && ZSTR_LEN(key) <= NAME_MAX - strlen("sess_");
	zend_string *id, *data;

	/* Symfony replaces such a cookie itself, but only if the handler's name is "files". */
	if (!is_file_name && coat_migrates_from_files() && coat_may_validate_by_reading()) {
		*val = ZSTR_EMPTY_ALLOC();
		return SUCCESS;
	}
	id = zend_string_copy(key);
	coat_discard_read();
	migration.read_id = zend_string_copy(id);
	data = coat_read_both(id);
	zend_string_release(id);
	if (!data) {
		return FAILURE;
	}
	*val = zend_string_copy(data);
	return SUCCESS;
}

PS_WRITE_FUNC(coatcheck_migration)
{
	return coat_save(COAT_STORE_WRITE, key, val, maxlifetime);
}

PS_UPDATE_TIMESTAMP_FUNC(coatcheck_migration)
{
	/* An extension that encrypts in read and write passes plain text here. */
	zend_string *stored = coat_was_read(key) ? coat_primary()->data : NULL;
	zend_string *data = zend_string_copy(stored ? stored : val);
	zend_result result = coat_save(COAT_STORE_TOUCH, key, data, maxlifetime);

	zend_string_release(data);
	return result;
}

PS_DESTROY_FUNC(coatcheck_migration)
{
	coat_store_call call = {.action = COAT_STORE_DESTROY, .id = zend_string_copy(key)};
	coat_session *session = coat_find_session(key);
	bool is_gone_from_old_store, is_gone_from_coatcheck;

	if (coat_uses_temporary_copy(key)) {
		/* The holder may have reused the ID, and the files handler destroys only what it has read. */
		coat_read_store(&migration.old, key);
	} else if (!coat_is_live() && session && coat_stores_differ(key)) {
		/* Waiters get coatcheck's version, and only a session that it has leaves a tombstone. */
		coat_copy_to_coatcheck(session, key);
	}
	is_gone_from_old_store = coat_call_store(&migration.old, &call);
	is_gone_from_coatcheck = coat_call_store(&migration.coatcheck, &call);
	zend_string_release(call.id);
	return coat_select_primary_result(is_gone_from_old_store, is_gone_from_coatcheck);
}

/* The daemon expires sessions itself. */
PS_GC_FUNC(coatcheck_migration)
{
	coat_store_call call = {.action = COAT_STORE_GC, .maxlifetime = maxlifetime, .deleted_count = *nrdels};
	bool has_succeeded = coat_call_store(&migration.old, &call);

	*nrdels = coat_is_live() ? MAX(call.deleted_count, 0) : call.deleted_count;
	return coat_select_primary_result(has_succeeded, true);
}

/* phpredis and memcached lock a new ID before coatcheck does, but no other request knows it yet. */
PS_CREATE_SID_FUNC(coatcheck_migration)
{
	coat_store *primary = coat_primary();

	return primary->is_open ? primary->module->s_create_sid(&primary->mod_data) : php_session_create_id(NULL);
}

PS_VALIDATE_SID_FUNC(coatcheck_migration)
{
	coat_store *primary = coat_primary();
	const coat_session *session;
	zend_string *id;
	bool was_ended;

	if (!primary->is_open || primary->module->s_validate_sid(&primary->mod_data, key) == FAILURE) {
		return FAILURE;
	}
	session = migration.coatcheck.is_open ? migration.coatcheck.mod_data : NULL;
	if (coat_is_live() || !session || session->id[0] || !coat_id_is_valid(key)) {
		return SUCCESS;
	}
	/* Whoever has the cookie of an ended session must not share the next login. */
	id = zend_string_copy(key);
	coat_prefetch_session(&migration.coatcheck.mod_data, id);
	was_ended = coat_was_ended(id);
	if (was_ended) {
		coat_read_store(&migration.old, id);
		coat_end_in_old_store(id);
	}
	zend_string_release(id);
	return was_ended ? FAILURE : SUCCESS;
}

const ps_module coat_migration_module = {PS_MOD_UPDATE_TIMESTAMP(coatcheck_migration)};

zend_result coat_migration_startup(void)
{
	coat_store_startup();
	zend_observer_error_register(coat_mask_passwords);
	return php_session_register_module(&coat_migration_module);
}

void coat_migration_cleanup(void)
{
	coat_discard_read();
	memset(&migration, 0, sizeof(migration));
}
