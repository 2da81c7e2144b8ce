#include "php_coatcheck.h"
#include "method_table.h"
#include "zend_exceptions.h"

void coat_throw_object(zval *exception)
{
	if (zend_interrupt_function && !EG(exception)) {
		zend_interrupt_function(EG(current_execute_data));
		if (EG(exception)) { /* the signal handler threw or exited */
			zval_ptr_dtor(exception);
			return;
		}
	}
	zend_throw_exception_object(exception);
}

void coat_throw(const coat_batch *batch)
{
	zval exception;

	coat_exception_create(&exception, batch->err, batch->conn->socket);
	coat_throw_object(&exception);
}

/* Appends a raw request, accounting for its wait time and any bound lock it may acquire. Throws
 * and returns false if the parameters cannot be encoded. */
static bool coat_add_call(coat_batch *batch, zend_string *method, HashTable *params, uint32_t arg_num)
{
	coat_buffer *out = coat_batch_add(batch, ZSTR_VAL(method), ZSTR_LEN(method));
	const char *wait_param = batch->last_method->wait_param;
	zval *wait, *bound;

	if (!params) {
		return true;
	}
	wait = wait_param ? zend_hash_str_find_deref(params, wait_param, strlen(wait_param)) : NULL;
	if (wait && Z_TYPE_P(wait) == IS_LONG) {
		batch->wait_ms = MAX(batch->wait_ms, MIN(Z_LVAL_P(wait), COAT_MAX_WAIT_MS));
	}
	bound = zend_hash_str_find_deref(params, ZEND_STRL("bound"));
	if (zend_string_equals_literal(method, "session.open") || (bound && zend_is_true(bound))) {
		batch->locks = COAT_BOUND_LOCKS;
	}
	return coat_put_array(out, params, arg_num);
}

PHP_FUNCTION(coatcheck_call)
{
	zend_string *method;
	HashTable *params = NULL;
	zend_long timeout_ms = 0;
	bool default_timeout = true;
	coat_batch batch;
	coat_error err;

	ZEND_PARSE_PARAMETERS_START(1, 3)
		Z_PARAM_STR(method)
		Z_PARAM_OPTIONAL
		Z_PARAM_ARRAY_HT(params)
		Z_PARAM_LONG_OR_NULL(timeout_ms, default_timeout)
	ZEND_PARSE_PARAMETERS_END();

	if (!default_timeout && timeout_ms < 1) {
		zend_argument_value_error(3, "must be null or greater than 0");
		RETURN_THROWS();
	}
	coat_batch_begin(&batch, &COAT_G(settings), &err);
	if (!coat_add_call(&batch, method, params, 2)) {
		RETURN_THROWS();
	}
	if (!default_timeout) { /* an explicit timeout includes the wait */
		batch.wait_ms = batch.wait_ms > 0 ? MAX(1, timeout_ms - batch.timeout_ms) : 0;
		batch.timeout_ms = MAX(1, timeout_ms - batch.wait_ms);
	}
	if (!coat_batch_execute(&batch)) {
		coat_throw(&batch);
		RETURN_THROWS();
	}
	coat_to_zval(&batch.result, return_value);
}

/* Appends a [method, params] entry, which its result will overwrite. Throws and returns false if
 * the entry is invalid. */
static bool coat_pipeline_add(coat_batch *batch, coat_pipeline_slot *slot, zval *call)
{
	zval *method = NULL, *params = NULL;

	slot->response = call;
	ZVAL_DEREF(call);
	if (Z_TYPE_P(call) == IS_ARRAY) {
		method = zend_hash_index_find_deref(Z_ARRVAL_P(call), 0);
		params = zend_hash_index_find_deref(Z_ARRVAL_P(call), 1);
	}
	if (!method || Z_TYPE_P(method) != IS_STRING || (params && Z_TYPE_P(params) != IS_ARRAY)) {
		zend_argument_type_error(1, "must be a list of [string method, array params]");
		return false;
	}
	slot->method = Z_STRVAL_P(method);
	return coat_add_call(batch, Z_STR_P(method), params ? Z_ARRVAL_P(params) : NULL, 1);
}

PHP_FUNCTION(coatcheck_pipeline)
{
	HashTable *calls;
	coat_batch batch;
	coat_error err;
	coat_pipeline_slot *slot;
	zval *call;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_ARRAY_HT(calls)
	ZEND_PARSE_PARAMETERS_END();

	if (zend_hash_num_elements(calls) == 0) {
		RETURN_EMPTY_ARRAY();
	}
	RETVAL_ARR(zend_array_dup(calls));
	coat_batch_begin(&batch, &COAT_G(settings), &err);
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
}

PHP_FUNCTION(coatcheck_end_request)
{
	ZEND_PARSE_PARAMETERS_NONE();
	for (coat_connection *conn = COAT_G(connections); conn; conn = conn->next) {
		coat_end_worker_request(conn);
	}
	COAT_G(created_id)[0] = '\0';
	coat_gate_release_ticket();
}
