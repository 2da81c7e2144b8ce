#include "php_coatcheck.h"
#include "src/client/method_table.h"
#include "src/client/bound_locks.h"
#include "src/client/client.h"
#include "src/cache/near_cache.h"
#include "src/session/session.h"

/* Appends a raw request, accounting for its wait time and any bound lock it may acquire. Throws
 * and returns false if the parameters cannot be encoded. */
static bool coat_add_call(coat_batch *batch, zend_string *method, HashTable *params, uint32_t arg_num)
{
	coat_buffer *out = coat_batch_add(batch, ZSTR_VAL(method), ZSTR_LEN(method));
	const char *wait_param = batch->last_method->wait_param;
	zval *wait;

	if (!params) {
		return true;
	}
	wait = wait_param ? zend_hash_str_find_deref(params, wait_param, strlen(wait_param)) : NULL;
	if (wait && Z_TYPE_P(wait) == IS_LONG) {
		batch->wait_ms = MAX(batch->wait_ms, MIN(Z_LVAL_P(wait), COAT_MAX_WAIT_MS));
	}
	batch->locks |= coat_classify_lock_request(method, params, batch->slots != NULL);
	return coat_put_array(out, params, arg_num);
}

PHP_FUNCTION(coatcheck_call)
{
	zend_string *method;
	HashTable *params = NULL;
	zend_long timeout_ms = 0;
	bool default_timeout = true;
	zend_string *socket = NULL;
	coat_connection *conn;
	bool is_cacheable;
	coat_cache_read read;
	coat_batch batch;
	coat_error err;

	ZEND_PARSE_PARAMETERS_START(1, 4)
		Z_PARAM_STR(method)
		Z_PARAM_OPTIONAL
		Z_PARAM_ARRAY_HT(params)
		Z_PARAM_LONG_OR_NULL(timeout_ms, default_timeout)
		Z_PARAM_PATH_STR_OR_NULL(socket)
	ZEND_PARSE_PARAMETERS_END();

	if (!default_timeout && timeout_ms < 1) {
		zend_argument_value_error(3, "must be null or greater than 0");
		RETURN_THROWS();
	}
	conn = coat_connection_for_argument(socket, 4);
	if (!conn) {
		RETURN_THROWS();
	}
	is_cacheable = coat_near_cache_parse(&read, method, params);
	if (is_cacheable && coat_near_cache_read(conn, &read, 1, return_value)) {
		return;
	}
	coat_batch_begin(&batch, conn, &COAT_G(settings), &err);
	if (!coat_add_call(&batch, method, params, 2)) {
		RETURN_THROWS();
	}
	if (!default_timeout) { /* an explicit timeout includes the wait */
		batch.wait_ms = batch.wait_ms > 0 ? MAX(1, timeout_ms - batch.timeout_ms) : 0;
		batch.timeout_ms = MAX(1, timeout_ms - batch.wait_ms);
	}
	coat_batch_execute(&batch);
	if (batch.locks == COAT_TRACKED_LOCKS) {
		coat_track_acquisition(conn, params, &err);
	} else if (params && zend_string_equals_literal(method, "lock.release")) {
		coat_track_release(conn, params, &err);
	}
	if (err.kind != COAT_ERROR_NONE) {
		coat_throw(&batch);
		RETURN_THROWS();
	}
	coat_to_zval(&batch.result, return_value);
	if (is_cacheable && default_timeout) { /* an explicit timeout leaves no time for it */
		coat_near_cache_attach(conn);
	}
}

/* Splits a [method, params] entry, whose params may be absent. Returns false if it is invalid. */
static bool coat_pipeline_parse(zval *call, zend_string **method, HashTable **params)
{
	zval *first, *second;

	ZVAL_DEREF(call);
	if (Z_TYPE_P(call) != IS_ARRAY) {
		return false;
	}
	first = zend_hash_index_find_deref(Z_ARRVAL_P(call), 0);
	second = zend_hash_index_find_deref(Z_ARRVAL_P(call), 1);
	if (!first || Z_TYPE_P(first) != IS_STRING || (second && Z_TYPE_P(second) != IS_ARRAY)) {
		return false;
	}
	*method = Z_STR_P(first);
	*params = second ? Z_ARRVAL_P(second) : NULL;
	return true;
}

/* Appends an entry, which its result will overwrite. Throws and returns false if it is invalid. */
static bool coat_pipeline_add(coat_batch *batch, coat_pipeline_slot *slot, zval *call)
{
	zend_string *method;
	HashTable *params;

	if (!coat_pipeline_parse(call, &method, &params)) {
		zend_argument_type_error(1, "must be a list of [string method, array params]");
		return false;
	}
	slot->response = call;
	slot->method = ZSTR_VAL(method);
	return coat_add_call(batch, method, params, 1);
}

typedef enum {
	COAT_PIPELINE_HIT,
	COAT_PIPELINE_MISS,
	COAT_PIPELINE_UNCACHEABLE, /* its reads may depend on its other requests */
} coat_pipeline_lookup;

/* On a hit, overwrites each entry with its result. */
static coat_pipeline_lookup coat_pipeline_read_cached(coat_connection *conn, HashTable *calls)
{
	uint32_t count = zend_hash_num_elements(calls);
	coat_cache_read *reads = safe_emalloc(count, sizeof(*reads), 0);
	coat_cache_read *read = reads;
	zval *call, *results, *result;
	bool is_hit;

	ZEND_HASH_FOREACH_VAL(calls, call) {
		zend_string *method;
		HashTable *params;

		if (!coat_pipeline_parse(call, &method, &params) || !coat_near_cache_parse(read++, method, params)) {
			efree(reads);
			return COAT_PIPELINE_UNCACHEABLE;
		}
	}
	ZEND_HASH_FOREACH_END();
	results = safe_emalloc(count, sizeof(*results), 0);
	is_hit = coat_near_cache_read(conn, reads, count, results);
	if (is_hit) {
		result = results;
		ZEND_HASH_FOREACH_VAL(calls, call) {
			zval_ptr_dtor(call);
			ZVAL_COPY_VALUE(call, result);
			result++;
		}
		ZEND_HASH_FOREACH_END();
	}
	efree(results);
	efree(reads);
	return is_hit ? COAT_PIPELINE_HIT : COAT_PIPELINE_MISS;
}

PHP_FUNCTION(coatcheck_pipeline)
{
	HashTable *calls;
	zend_string *socket = NULL;
	coat_connection *conn;
	coat_batch batch;
	coat_error err;
	coat_pipeline_slot *slot;
	coat_pipeline_lookup lookup;
	zval *call;

	ZEND_PARSE_PARAMETERS_START(1, 2)
		Z_PARAM_ARRAY_HT(calls)
		Z_PARAM_OPTIONAL
		Z_PARAM_PATH_STR_OR_NULL(socket)
	ZEND_PARSE_PARAMETERS_END();

	conn = coat_connection_for_argument(socket, 2);
	if (!conn) {
		RETURN_THROWS();
	}
	if (zend_hash_num_elements(calls) == 0) {
		RETURN_EMPTY_ARRAY();
	}
	RETVAL_ARR(zend_array_dup(calls));
	lookup = coat_pipeline_read_cached(conn, Z_ARRVAL_P(return_value));
	if (lookup == COAT_PIPELINE_HIT) {
		return;
	}
	coat_batch_begin(&batch, conn, &COAT_G(settings), &err);
	batch.slots = ecalloc(zend_hash_num_elements(calls), sizeof(coat_pipeline_slot));
	slot = batch.slots;
	ZEND_HASH_FOREACH_VAL(Z_ARRVAL_P(return_value), call) {
		if (!coat_pipeline_add(&batch, slot++, call)) {
			break;
		}
	}
	ZEND_HASH_FOREACH_END();
	if (!EG(exception) && !coat_batch_execute(&batch)) {
		coat_throw(&batch);
	}
	efree(batch.slots);
	if (lookup == COAT_PIPELINE_MISS && !EG(exception)) {
		coat_near_cache_attach(conn);
	}
}

PHP_FUNCTION(coatcheck_end_request)
{
	ZEND_PARSE_PARAMETERS_NONE();
	for (coat_connection *conn = COAT_G(connections); conn; conn = conn->next) {
		coat_end_worker_request(conn);
	}
	coat_reset_session_history();
}
