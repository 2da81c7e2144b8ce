#include "src/client/bound_locks.h"

static bool coat_is_param_set(const HashTable *params, const char *name)
{
	zval *value = zend_hash_str_find(params, name, strlen(name));

	return value && zend_is_true(value);
}

/* Returns an empty string if the parameter is missing or has another type. */
static const zend_string *coat_get_string_param(const HashTable *params, const char *name)
{
	zval *value = zend_hash_str_find(params, name, strlen(name));

	if (!value) {
		return ZSTR_EMPTY_ALLOC();
	}
	ZVAL_DEREF(value);
	return Z_TYPE_P(value) == IS_STRING ? Z_STR_P(value) : ZSTR_EMPTY_ALLOC();
}

unsigned coat_classify_lock_request(const zend_string *method, const HashTable *params, bool is_pipelined)
{
	bool is_session = zend_string_equals_literal(method, "session.open");

	if (!is_session && !coat_is_param_set(params, "bound")) {
		return 0;
	}
	/* A lock with a lease may be left to expire, so its entry might never be removed. */
	if (!is_session && !is_pipelined && !coat_is_param_set(params, "lease_ms")) {
		return COAT_TRACKED_LOCKS;
	}
	return coat_is_param_set(params, "worker") ? COAT_WORKER_BOUND_LOCKS : COAT_BOUND_LOCKS;
}

/* The frame that releases a lock also serves as its key in conn->tracked_locks. */
static const coat_buffer *coat_encode_release(coat_connection *conn, const HashTable *params)
{
	coat_buffer *out = coat_connection_scratch(conn);

	coat_notification_begin(out, ZEND_STRL("lock.release"));
	coat_put_zstr(out, "name", coat_get_string_param(params, "name"));
	coat_put_zstr(out, "bucket", coat_get_string_param(params, "bucket"));
	coat_put_zstr(out, "token", coat_get_string_param(params, "token"));
	coat_request_end(out);
	return out;
}

static void coat_release_liveness_if_unused(coat_connection *conn)
{
	if (zend_hash_num_elements(&conn->tracked_locks) == 0) {
		coat_liveness_release(&conn->liveness, COAT_TRACKED_LOCKS);
	}
}

void coat_track_acquisition(coat_connection *conn, const HashTable *params, const coat_error *err)
{
	const coat_buffer *release = coat_encode_release(conn, params);
	bool may_be_held = err->kind == COAT_ERROR_NONE || err->kind == COAT_ERROR_UNREACHABLE;
	bool is_lost = err->kind == COAT_ERROR_REFUSED && strcmp(err->reason, "not_holder") == 0;
	zval is_worker_scoped;

	if (may_be_held) {
		ZVAL_BOOL(&is_worker_scoped, coat_is_param_set(params, "worker"));
		zend_hash_str_update(&conn->tracked_locks, release->data, release->length, &is_worker_scoped);
	} else if (is_lost) {
		zend_hash_str_del(&conn->tracked_locks, release->data, release->length);
	}
	coat_release_liveness_if_unused(conn);
}

void coat_track_release(coat_connection *conn, const HashTable *params, const coat_error *err)
{
	const coat_buffer *release = coat_encode_release(conn, params);
	bool was_tracked = zend_hash_str_del(&conn->tracked_locks, release->data, release->length) == SUCCESS;

	if (was_tracked && err->kind != COAT_ERROR_NONE) {
		coat_buffer_append(&conn->pending_releases, release->data, release->length);
	}
	coat_release_liveness_if_unused(conn);
}

void coat_give_up_request_locks(coat_connection *conn)
{
	zend_string *release;
	zval *is_worker_scoped;

	ZEND_HASH_FOREACH_STR_KEY_VAL(&conn->tracked_locks, release, is_worker_scoped) {
		if (Z_TYPE_P(is_worker_scoped) == IS_FALSE) {
			coat_buffer_append(&conn->pending_releases, ZSTR_VAL(release), ZSTR_LEN(release));
			zend_hash_del(&conn->tracked_locks, release);
		}
	}
	ZEND_HASH_FOREACH_END();
	coat_release_liveness_if_unused(conn);
}
