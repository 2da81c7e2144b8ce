/*
 * Coatcheck\Lock. The Composer client has a polyfill of this class, and runs the same tests against
 * both implementations.
 */

#include "php_coatcheck.h"
#include "php_coatcheck_compat.h"
#include "SAPI.h"
#include "ext/spl/spl_exceptions.h"
#include "zend_exceptions.h"
#include <math.h>

#define COAT_DEFAULT_WAIT_S 30.0

typedef enum {
	COAT_LOCK_FREE,
	COAT_LOCK_ACQUIRED, /* held, as far as this process knows */
	COAT_LOCK_LOST,     /* the loss was reported, but release() has not been called */
} coat_lock_state;

typedef struct {
	zend_string *name;
	zend_string *bucket;
	char socket[COAT_SOCKET_MAX + 1];
	bool shared;
	zend_long slots;
	bool worker_scoped;

	coat_lock_state state;
	pid_t pid; /* the process that `state` applies to */
	char token[COAT_TOKEN_LENGTH];
	zend_long fencing_token;
	bool in_run; /* acquired by run(), which implies worker scope */
	zend_object std;
} coat_lock;

static zend_object_handlers coat_lock_handlers;

/* A forked child does not inherit its parent's acquisition. */
static coat_lock *coat_lock_from(zend_object *object)
{
	coat_lock *lock = (coat_lock *)((char *)object - offsetof(coat_lock, std));

	if (lock->pid != coat_pid) {
		lock->pid = coat_pid;
		lock->state = COAT_LOCK_FREE;
	}
	return lock;
}

/* Drops the liveness byte with the last lock, so that a restarted daemon does not adopt a lock
 * whose release it missed. */
static void coat_lock_set_state(coat_lock *lock, coat_lock_state state)
{
	coat_connection *conn = coat_connection_get(lock->socket);

	if (lock->state == COAT_LOCK_ACQUIRED) {
		conn->acquired_objects--;
	}
	if (state == COAT_LOCK_ACQUIRED) {
		conn->acquired_objects++;
	}
	if (conn->acquired_objects == 0) {
		coat_liveness_release(&conn->liveness, COAT_LOCK_OBJECTS | COAT_WORKER_LOCK_OBJECTS);
	}
	lock->state = state;
}

static void coat_lock_put_identity(const coat_lock *lock, coat_buffer *out)
{
	coat_put_string(out, "name", ZSTR_VAL(lock->name), ZSTR_LEN(lock->name));
	coat_put_string(out, "bucket", ZSTR_VAL(lock->bucket), ZSTR_LEN(lock->bucket));
	coat_put_string(out, "token", lock->token, sizeof(lock->token));
}

static coat_buffer *coat_lock_begin_request(
	const coat_lock *lock, coat_batch *batch, const char *method, coat_error *err)
{
	coat_settings settings = COAT_G(settings);
	coat_buffer *out;

	memcpy(settings.socket, lock->socket, sizeof(settings.socket));
	coat_batch_begin(batch, &settings, err);
	out = coat_batch_add(batch, method, strlen(method));
	coat_lock_put_identity(lock, out);
	return out;
}

static void coat_lock_put_binding(const coat_lock *lock, coat_batch *batch, coat_buffer *out)
{
	bool is_worker_scoped = lock->worker_scoped || lock->in_run;

	batch->locks = is_worker_scoped ? COAT_WORKER_LOCK_OBJECTS : COAT_LOCK_OBJECTS;
	coat_put_flag(out, "bound", true);
	coat_put_flag(out, "worker", is_worker_scoped);
}

static void coat_lock_throw_lost(const coat_lock *lock)
{
	zend_throw_exception_ex(
		coat_lock_lost_ce, 0, "Lock \"%s\" was lost; another process may have acquired it", ZSTR_VAL(lock->name));
}

static void coat_lock_throw_timeout(const coat_lock *lock, const coat_error *busy)
{
	zend_string *message = strpprintf(0, "Timed out waiting for lock \"%s\"", ZSTR_VAL(lock->name));
	coat_cursor cursor = busy->details;
	zval exception, details;

	coat_to_zval(&cursor, &details);
	object_init_ex(&exception, coat_lock_timeout_ce);
	zend_update_property_str(coat_lock_timeout_ce, Z_OBJ(exception), ZEND_STRL("message"), message);
	zend_update_property_string(coat_lock_timeout_ce, Z_OBJ(exception), ZEND_STRL("reason"), busy->reason);
	if (Z_TYPE(details) == IS_ARRAY) {
		zend_update_property(coat_lock_timeout_ce, Z_OBJ(exception), ZEND_STRL("details"), &details);
	}
	zend_string_release(message);
	zval_ptr_dtor(&details);
	coat_throw_object(&exception);
}

/* Updates the state from the daemon. Throws on failure. */
static zend_result coat_lock_refresh_state(coat_lock *lock)
{
	coat_batch batch;
	coat_error err;
	coat_buffer *out;

	if (lock->state != COAT_LOCK_ACQUIRED) {
		return SUCCESS;
	}
	out = coat_lock_begin_request(lock, &batch, "lock.renew", &err);
	coat_lock_put_binding(lock, &batch, out);
	if (coat_batch_execute(&batch)) {
		return SUCCESS;
	}
	if (err.kind == COAT_ERROR_REFUSED) {
		coat_lock_set_state(lock, COAT_LOCK_LOST);
		return SUCCESS;
	}
	coat_throw(&batch);
	return FAILURE;
}

static zend_result coat_lock_assert_held(coat_lock *lock)
{
	if (lock->state == COAT_LOCK_FREE) {
		zend_throw_exception_ex(spl_ce_LogicException, 0, "Lock \"%s\" has not been acquired", ZSTR_VAL(lock->name));
		return FAILURE;
	}
	if (coat_lock_refresh_state(lock) == FAILURE) {
		return FAILURE;
	}
	if (lock->state == COAT_LOCK_LOST) {
		coat_lock_throw_lost(lock);
		return FAILURE;
	}
	return SUCCESS;
}

static bool coat_lock_send_release(coat_lock *lock, coat_batch *batch, coat_error *err)
{
	bool succeeded;

	coat_lock_begin_request(lock, batch, "lock.release", err);
	succeeded = coat_batch_execute(batch);
	if (!succeeded) {
		/* A restarted daemon renews this lock for as long as the process holds any other. */
		coat_buffer *retry = coat_defer_request(batch->conn, "lock.release");

		coat_lock_put_identity(lock, retry);
		coat_request_end(retry);
	}
	coat_lock_set_state(lock, COAT_LOCK_FREE);
	return succeeded;
}

/* For callers that have no way to report an error, or a more important one to report. */
static void coat_lock_release_quietly(coat_lock *lock)
{
	coat_batch batch;
	coat_error err;

	if (lock->state != COAT_LOCK_FREE) {
		coat_lock_send_release(lock, &batch, &err);
	}
}

static void coat_lock_release(coat_lock *lock)
{
	coat_batch batch;
	coat_error err;
	coat_value was_held;

	if (lock->state == COAT_LOCK_FREE) {
		return;
	}
	if (!coat_lock_send_release(lock, &batch, &err)) {
		coat_throw(&batch);
	} else if (!coat_read_value(&batch.result, &was_held) || !was_held.number) {
		coat_lock_throw_lost(lock);
	}
}

/* Throws unless the object can start an acquisition. */
static zend_result coat_lock_check_acquirable(coat_lock *lock, double wait_s)
{
	if (!(wait_s >= 0 && wait_s * 1000 <= COAT_MAX_WAIT_MS)) {
		zend_value_error("$waitSeconds must be between 0 and %d", COAT_MAX_WAIT_MS / 1000);
		return FAILURE;
	}
	if (lock->state != COAT_LOCK_ACQUIRED) {
		return SUCCESS;
	}
	if (coat_lock_assert_held(lock) == SUCCESS) {
		zend_throw_exception_ex(
			spl_ce_LogicException, 0, "Lock \"%s\" is already held by this object", ZSTR_VAL(lock->name));
	}
	return FAILURE;
}

typedef enum { COAT_FOR_TRY, COAT_FOR_ACQUIRE, COAT_FOR_RUN } coat_lock_caller;

/* Returns whether the lock was acquired. If not it throws, except when tryAcquire() times out. */
static bool coat_lock_acquire(coat_lock *lock, double wait_s, coat_lock_caller caller)
{
	const char *script = SG(request_info).path_translated ? SG(request_info).path_translated : "";
	unsigned char random[COAT_TOKEN_LENGTH / 2];
	coat_batch batch;
	coat_error err;
	coat_buffer *out;

	if (coat_lock_check_acquirable(lock, wait_s) == FAILURE ||
		php_random_bytes_throw(random, sizeof(random)) == FAILURE) {
		return false;
	}
	zend_bin2hex(lock->token, random, sizeof(random));
	lock->in_run = caller == COAT_FOR_RUN;
	out = coat_lock_begin_request(lock, &batch, "lock.acquire", &err);
	batch.wait_ms = (zend_long)ceil(wait_s * 1000);
	coat_lock_put_binding(lock, &batch, out);
	coat_put_int(out, "wait_ms", batch.wait_ms);
	coat_put_flag(out, "shared", lock->shared);
	coat_put_string(out, "script", script, MIN(strlen(script), COAT_SCRIPT_MAX));
	if (lock->slots > 0) {
		coat_put_int(out, "slots", lock->slots);
	}
	if (coat_batch_execute(&batch)) {
		lock->fencing_token = (zend_long)coat_map_get(batch.result, "fencing_token", COAT_INT).number;
		coat_lock_set_state(lock, COAT_LOCK_ACQUIRED);
		return true;
	}
	coat_lock_set_state(lock, COAT_LOCK_FREE);
	if (err.kind != COAT_ERROR_BUSY) {
		coat_throw(&batch);
	} else if (caller != COAT_FOR_TRY) {
		coat_lock_throw_timeout(lock, &err);
	}
	if (err.kind == COAT_ERROR_UNREACHABLE) { /* the lock may have been granted */
		coat_lock_send_release(lock, &batch, &err);
	}
	return false;
}

PHP_METHOD(Coatcheck_Lock, __construct)
{
	coat_lock *lock = coat_lock_from(Z_OBJ_P(ZEND_THIS));
	coat_settings settings = COAT_G(settings);
	zend_string *name, *bucket = ZSTR_EMPTY_ALLOC(), *socket = NULL;
	bool shared = false, worker_scoped = false;
	zend_long slots = 0;

	ZEND_PARSE_PARAMETERS_START(1, 6)
		Z_PARAM_STR(name)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_BOOL(shared)
		Z_PARAM_LONG(slots)
		COAT_PARAM_STRICT_STR(bucket)
		COAT_PARAM_STRICT_BOOL(worker_scoped)
		Z_PARAM_STR_OR_NULL(socket)
	ZEND_PARSE_PARAMETERS_END();

	if (ZSTR_LEN(lock->name) > 0) {
		zend_throw_error(NULL, "Cannot call the constructor twice");
		RETURN_THROWS();
	}
	if (ZSTR_LEN(name) == 0) {
		zend_value_error("$name must not be empty");
		RETURN_THROWS();
	}
	if (slots < 0) {
		zend_value_error("$slots must not be negative");
		RETURN_THROWS();
	}
	if (socket &&
		(ZSTR_VAL(socket)[0] != '/' || coat_setting_set(&settings, "socket", ZSTR_VAL(socket), ZSTR_LEN(socket)))) {
		zend_value_error("$socket must be an absolute path of at most %d bytes", COAT_SOCKET_MAX);
		RETURN_THROWS();
	}
	lock->name = zend_string_copy(name);
	lock->bucket = zend_string_copy(bucket);
	memcpy(lock->socket, settings.socket, sizeof(lock->socket));
	lock->shared = shared;
	lock->slots = slots;
	lock->worker_scoped = worker_scoped;
}

PHP_METHOD(Coatcheck_Lock, acquire)
{
	coat_lock *lock = coat_lock_from(Z_OBJ_P(ZEND_THIS));
	double wait_s = COAT_DEFAULT_WAIT_S;

	ZEND_PARSE_PARAMETERS_START(0, 1)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_DOUBLE(wait_s)
	ZEND_PARSE_PARAMETERS_END();

	if (!coat_lock_acquire(lock, wait_s, COAT_FOR_ACQUIRE)) {
		RETURN_THROWS();
	}
	RETURN_LONG(lock->fencing_token);
}

PHP_METHOD(Coatcheck_Lock, tryAcquire)
{
	double wait_s = 0;

	ZEND_PARSE_PARAMETERS_START(0, 1)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_DOUBLE(wait_s)
	ZEND_PARSE_PARAMETERS_END();

	RETURN_BOOL(coat_lock_acquire(coat_lock_from(Z_OBJ_P(ZEND_THIS)), wait_s, COAT_FOR_TRY));
}

PHP_METHOD(Coatcheck_Lock, release)
{
	ZEND_PARSE_PARAMETERS_NONE();
	coat_lock_release(coat_lock_from(Z_OBJ_P(ZEND_THIS)));
}

PHP_METHOD(Coatcheck_Lock, run)
{
	coat_lock *lock = coat_lock_from(Z_OBJ_P(ZEND_THIS));
	zend_fcall_info call;
	zend_fcall_info_cache cache;
	double wait_s = COAT_DEFAULT_WAIT_S;

	ZEND_PARSE_PARAMETERS_START(1, 2)
		Z_PARAM_FUNC(call, cache)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_DOUBLE(wait_s)
	ZEND_PARSE_PARAMETERS_END();

	if (!coat_lock_acquire(lock, wait_s, COAT_FOR_RUN)) {
		RETURN_THROWS();
	}
	call.retval = return_value;
	zend_call_function(&call, &cache);
	lock = coat_lock_from(Z_OBJ_P(ZEND_THIS)); /* the callback may have forked */
	if (EG(exception)) {
		coat_lock_release_quietly(lock);
		RETURN_THROWS();
	}
	if (Z_ISREF_P(return_value)) {
		zend_unwrap_reference(return_value);
	}
	coat_lock_release(lock);
}

PHP_METHOD(Coatcheck_Lock, isHeld)
{
	coat_lock *lock = coat_lock_from(Z_OBJ_P(ZEND_THIS));

	ZEND_PARSE_PARAMETERS_NONE();
	if (coat_lock_refresh_state(lock) == FAILURE) {
		RETURN_THROWS();
	}
	RETURN_BOOL(lock->state == COAT_LOCK_ACQUIRED);
}

PHP_METHOD(Coatcheck_Lock, assertHeld)
{
	ZEND_PARSE_PARAMETERS_NONE();
	coat_lock_assert_held(coat_lock_from(Z_OBJ_P(ZEND_THIS)));
}

PHP_METHOD(Coatcheck_Lock, fencingToken)
{
	coat_lock *lock = coat_lock_from(Z_OBJ_P(ZEND_THIS));

	ZEND_PARSE_PARAMETERS_NONE();
	if (coat_lock_assert_held(lock) == FAILURE) {
		RETURN_THROWS();
	}
	RETURN_LONG(lock->fencing_token);
}

static zend_object *coat_lock_create_object(zend_class_entry *ce)
{
	coat_lock *lock = zend_object_alloc(sizeof(coat_lock), ce);

	lock->name = ZSTR_EMPTY_ALLOC();
	lock->bucket = ZSTR_EMPTY_ALLOC();
	zend_object_std_init(&lock->std, ce);
	lock->std.handlers = &coat_lock_handlers;
	return &lock->std;
}

static void coat_lock_destroy_object(zend_object *object)
{
	coat_lock_release_quietly(coat_lock_from(object));
}

static void coat_lock_free_object(zend_object *object)
{
	coat_lock *lock = coat_lock_from(object);

	zend_string_release(lock->name);
	zend_string_release(lock->bucket);
	zend_object_std_dtor(object);
}

void coat_lock_init_handlers(zend_class_entry *lock_ce)
{
	lock_ce->create_object = coat_lock_create_object;
	coat_lock_handlers = std_object_handlers;
	coat_lock_handlers.offset = offsetof(coat_lock, std);
	coat_lock_handlers.dtor_obj = coat_lock_destroy_object;
	coat_lock_handlers.free_obj = coat_lock_free_object;
	coat_lock_handlers.clone_obj = NULL;
	coat_lock_handlers.compare = zend_objects_not_comparable;
}
