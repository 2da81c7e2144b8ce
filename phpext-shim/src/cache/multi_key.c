#include "src/cache/multi_key.h"
#include "src/cache/near_cache.h"
#include "php_coatcheck.h"
#include "ext/standard/php_array.h"

static zend_result coat_send_whole(const coat_multi_key_call *call, coat_batch *batch, coat_error *err, zval *result)
{
	const char *method = call->values ? "kv.mset" : "kv.mget";
	coat_buffer *params;

	coat_batch_begin(batch, call->conn, &COAT_G(settings), err);
	params = coat_batch_add(batch, method, strlen(method));
	coat_put_zstr(params, "bucket", call->bucket);
	coat_put_value(params, "keys", call->keys);
	if (call->values) {
		coat_put_value(params, "values", call->values);
		coat_put_int(params, "ttl_ms", call->ttl_ms);
	}
	if (!coat_batch_execute(batch)) {
		return FAILURE;
	}
	coat_to_zval(&batch->result, result);
	if (Z_TYPE_P(result) != (call->values ? IS_TRUE : IS_ARRAY)) {
		convert_to_null(result);
		coat_error_set(err, COAT_ERROR_PROTOCOL, "%s: unexpected response type", method);
		return FAILURE;
	}
	return SUCCESS;
}

static void coat_slice_strings(const zval *list, uint32_t start, uint32_t end, zval *slice)
{
	array_init_size(slice, end - start);
	for (uint32_t i = start; i < end; i++) {
		add_next_index_str(slice, zend_string_copy(Z_STR_P(zend_hash_index_find(Z_ARRVAL_P(list), i))));
	}
}

/* Sends the keys in [start, end). */
static zend_result coat_send_range(
	const coat_multi_key_call *call, uint32_t start, uint32_t end, coat_batch *batch, coat_error *err, zval *result)
{
	coat_multi_key_call part = *call;
	zval keys, values;
	zend_result status;

	coat_slice_strings(call->keys, start, end, &keys);
	part.keys = &keys;
	ZVAL_NULL(&values);
	if (call->values) {
		coat_slice_strings(call->values, start, end, &values);
		part.values = &values;
	}
	status = coat_multi_key_send(&part, batch, err, result);
	zval_ptr_dtor(&keys);
	zval_ptr_dtor(&values);
	return status;
}

zend_result coat_multi_key_send(const coat_multi_key_call *call, coat_batch *batch, coat_error *err, zval *result)
{
	uint32_t count = zend_hash_num_elements(Z_ARRVAL_P(call->keys));
	zval second_half;

	ZVAL_NULL(result);
	if (count <= COAT_MAX_KEYS) {
		zend_result status = coat_send_whole(call, batch, err, result);

		if (status == SUCCESS || err->kind != COAT_ERROR_TOO_LARGE || count <= 1 || EG(exception)) {
			return status;
		}
	}
	if (coat_send_range(call, 0, count / 2, batch, err, result) == FAILURE) {
		/* A value that cannot be stored must not leave the other keys stale. */
		if (call->values && !EG(exception) && (err->kind == COAT_ERROR_TOO_LARGE || err->kind == COAT_ERROR_REFUSED)) {
			coat_error first_error = *err;

			if (coat_send_range(call, count / 2, count, batch, err, &second_half) == SUCCESS) {
				*err = first_error;
				err->details = (coat_cursor){0}; /* the later request has reused their buffer */
			}
		}
		return FAILURE;
	}
	if (coat_send_range(call, count / 2, count, batch, err, &second_half) == FAILURE) {
		convert_to_null(result);
		return FAILURE;
	}
	if (!call->values) {
		SEPARATE_ARRAY(result);
		php_array_merge(Z_ARRVAL_P(result), Z_ARRVAL(second_half));
		zval_ptr_dtor(&second_half);
	}
	return SUCCESS;
}
