/* The coatcheck_kv_* functions, documented in coatcheck.stub.php. */

#include "php_coatcheck.h"
#include "kv.h"
#include <math.h>

void coat_kv_begin(coat_kv_request *request, const char *method, const zend_string *key, const zend_string *bucket)
{
	coat_batch_begin(&request->batch, &COAT_G(settings), &request->err);
	request->params = coat_batch_add(&request->batch, method, strlen(method));
	coat_put_zstr(request->params, "key", key);
	coat_put_zstr(request->params, "bucket", bucket);
}

zend_result coat_kv_put_wait(coat_kv_request *request, zend_long last_version, zend_long timeout_ms)
{
	if (last_version < 0) {
		zend_argument_value_error(2, "must be greater than or equal to 0");
		return FAILURE;
	}
	if (timeout_ms < 0 || timeout_ms > COAT_MAX_WAIT_MS) {
		zend_argument_value_error(3, "must be between 0 and %d", COAT_MAX_WAIT_MS);
		return FAILURE;
	}
	request->batch.wait_ms = timeout_ms;
	coat_put_int(request->params, "version", last_version);
	coat_put_int(request->params, "timeout_ms", timeout_ms);
	return SUCCESS;
}

void coat_kv_ttl_to_seconds(zval *ttl)
{
	if (Z_TYPE_P(ttl) == IS_LONG && Z_LVAL_P(ttl) > 0) {
		ZVAL_LONG(ttl, (Z_LVAL_P(ttl) - 1) / 1000 + 1);
	}
}

static zend_result coat_kv_put_ttl(coat_kv_request *request, double ttl_s, uint32_t arg_num)
{
	if (isnan(ttl_s) || ttl_s <= 0 || ttl_s > COAT_MAX_TTL_S) {
		zend_argument_value_error(arg_num, "must be greater than 0 and at most %.0f", COAT_MAX_TTL_S);
		return FAILURE;
	}
	coat_put_int(request->params, "ttl_ms", (int64_t)ceil(ttl_s * 1000));
	return SUCCESS;
}

/* On failure, throws and leaves `result` untouched. */
static zend_result coat_kv_send(coat_kv_request *request, zval *result)
{
	if (!coat_batch_execute(&request->batch)) {
		coat_throw(&request->batch);
		return FAILURE;
	}
	coat_to_zval(&request->batch.result, result);
	return SUCCESS;
}

static zend_result coat_kv_send_for_array(coat_kv_request *request, zval *result)
{
	if (coat_kv_send(request, result) == FAILURE) {
		return FAILURE;
	}
	if (Z_TYPE_P(result) != IS_ARRAY) {
		zval_ptr_dtor(result);
		coat_error_set(&request->err, COAT_ERROR_PROTOCOL, "%s: unexpected response type", request->batch.method);
		coat_throw(&request->batch);
		return FAILURE;
	}
	return SUCCESS;
}

/* Can invoke __toString(), so it must run before coat_kv_begin(). */
static zend_result coat_kv_stringify_keys(HashTable *keys, zval *list)
{
	zval *key;

	array_init_size(list, zend_hash_num_elements(keys));
	ZEND_HASH_FOREACH_VAL(keys, key) {
		zend_string *name = zval_try_get_string(key);

		if (!name) {
			zval_ptr_dtor(list);
			return FAILURE;
		}
		add_next_index_str(list, name);
	}
	ZEND_HASH_FOREACH_END();
	return SUCCESS;
}

/* PHP cannot declare a parameter after a variadic one, so `bucket:` arrives as an extra named argument. */
static zend_result coat_kv_parse_named_bucket(HashTable *named, zend_string **bucket)
{
	zend_string *name;
	zval *value;

	ZEND_HASH_FOREACH_STR_KEY_VAL(named, name, value)
	{
		if (!zend_string_equals_literal(name, "bucket")) {
			zend_throw_error(NULL, "Unknown named parameter $%s", ZSTR_VAL(name));
			return FAILURE;
		}
		ZVAL_DEREF(value);
		if (Z_TYPE_P(value) != IS_STRING) {
			zend_type_error("%s(): Argument $bucket must be of type string, %s given", get_active_function_name(),
				zend_zval_type_name(value));
			return FAILURE;
		}
		*bucket = Z_STR_P(value);
	}
	ZEND_HASH_FOREACH_END();
	return SUCCESS;
}

/* Appends the variadic arguments, which start at position 2, to `list`. Can invoke __toString(). */
static zend_result coat_kv_append_keys(zval *list, zval *args, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++) {
		zend_string *key;

		if (!zend_parse_arg_str(&args[i], &key, false, i + 2)) {
			zend_wrong_parameter_type_error(i + 2, Z_EXPECTED_STRING, &args[i]);
			return FAILURE;
		}
		add_next_index_str(list, zend_string_copy(key));
	}
	return SUCCESS;
}

/* Implements coatcheck_kv_del() and coatcheck_kv_exists(), which have the same signature. */
static void coat_kv_send_for_count(INTERNAL_FUNCTION_PARAMETERS, const char *method)
{
	zend_string *key;
	HashTable *keys;
	zval *other_keys = NULL;
	uint32_t other_count = 0;
	HashTable *named = NULL;
	zend_string *bucket = NULL;
	zval key_list;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, -1)
		Z_PARAM_ARRAY_HT_OR_STR(keys, key)
		Z_PARAM_VARIADIC_WITH_NAMED(other_keys, other_count, named)
	ZEND_PARSE_PARAMETERS_END();

	if (named && coat_kv_parse_named_bucket(named, &bucket) == FAILURE) {
		RETURN_THROWS();
	}
	if (key && other_count == 0) {
		coat_kv_begin(&request, method, key, bucket);
		coat_kv_send(&request, return_value);
		return;
	}
	if (key) {
		array_init(&key_list);
		add_next_index_str(&key_list, zend_string_copy(key));
	} else if (zend_hash_num_elements(keys) == 0 && other_count == 0) {
		RETURN_LONG(0);
	} else if (coat_kv_stringify_keys(keys, &key_list) == FAILURE) {
		RETURN_THROWS();
	}
	if (coat_kv_append_keys(&key_list, other_keys, other_count) == FAILURE) {
		zval_ptr_dtor(&key_list);
		RETURN_THROWS();
	}
	coat_kv_begin(&request, method, NULL, bucket);
	coat_put_value(request.params, "keys", &key_list);
	zval_ptr_dtor(&key_list);
	coat_kv_send(&request, return_value);
}

/* Like array_combine(). */
static void coat_kv_combine(HashTable *keys, const HashTable *values, zval *result)
{
	zend_ulong index;
	zval *key;

	array_init_size(result, zend_hash_num_elements(keys));
	ZEND_HASH_FOREACH_NUM_KEY_VAL(keys, index, key) {
		zval *value = zend_hash_index_find(values, index);

		if (value) {
			Z_TRY_ADDREF_P(value);
			zend_symtable_update(Z_ARRVAL_P(result), Z_STR_P(key), value);
		}
	}
	ZEND_HASH_FOREACH_END();
}

PHP_FUNCTION(coatcheck_kv_get)
{
	zend_string *key;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 2)
		Z_PARAM_STR(key)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	if (coat_near_cache_read(&(coat_cache_read){.bucket = bucket, .key = key}, 1, return_value)) {
		return;
	}
	coat_kv_begin(&request, "kv.get", key, bucket);
	if (coat_kv_send(&request, return_value) == SUCCESS) {
		coat_near_cache_attach();
	}
}

/* The daemon gets all keys unless all are hits, so that the read stays atomic. It has the same
 * entries at hand, and the round trip costs more than they do. */
static zend_result coat_kv_read_list(zval *key_list, const zend_string *bucket, zval *values)
{
	coat_kv_request request;

	if (coat_near_cache_read(&(coat_cache_read){.bucket = bucket, .keys = Z_ARRVAL_P(key_list)}, 1, values)) {
		return SUCCESS;
	}
	coat_kv_begin(&request, "kv.mget", NULL, bucket);
	coat_put_value(request.params, "keys", key_list);
	if (coat_kv_send_for_array(&request, values) == FAILURE) {
		return FAILURE;
	}
	coat_near_cache_attach();
	return SUCCESS;
}

PHP_FUNCTION(coatcheck_kv_mget)
{
	HashTable *keys;
	zval key_list, values;
	zend_string *bucket = NULL;

	ZEND_PARSE_PARAMETERS_START(1, 2)
		Z_PARAM_ARRAY_HT(keys)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	if (zend_hash_num_elements(keys) == 0) {
		RETURN_EMPTY_ARRAY();
	}
	if (coat_kv_stringify_keys(keys, &key_list) == FAILURE) {
		RETURN_THROWS();
	}
	if (coat_kv_read_list(&key_list, bucket, &values) == SUCCESS) {
		coat_kv_combine(Z_ARRVAL(key_list), Z_ARRVAL(values), return_value);
		zval_ptr_dtor(&values);
	}
	zval_ptr_dtor(&key_list);
}

PHP_FUNCTION(coatcheck_kv_set)
{
	zend_string *key;
	zend_string *value;
	double ttl_s = 0;
	bool ttl_is_null = true;
	bool nx = false;
	bool xx = false;
	zend_string *ifeq = NULL;
	bool keepttl = false;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 8)
		Z_PARAM_STR(key)
		Z_PARAM_STR(value)
		Z_PARAM_OPTIONAL
		Z_PARAM_DOUBLE_OR_NULL(ttl_s, ttl_is_null)
		COAT_PARAM_STRICT_BOOL(nx)
		COAT_PARAM_STRICT_BOOL(xx)
		Z_PARAM_STR_OR_NULL(ifeq)
		COAT_PARAM_STRICT_BOOL(keepttl)
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.set", key, bucket);
	coat_put_zstr(request.params, "value", value);
	if (!ttl_is_null && coat_kv_put_ttl(&request, ttl_s, 3) == FAILURE) {
		RETURN_THROWS();
	}
	coat_put_flag(request.params, "nx", nx);
	coat_put_flag(request.params, "xx", xx);
	coat_put_zstr(request.params, "ifeq", ifeq);
	coat_put_flag(request.params, "keepttl", keepttl);
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_setnx)
{
	zend_string *key;
	zend_string *value;
	double ttl_s = 0;
	bool ttl_is_null = true;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 4)
		Z_PARAM_STR(key)
		Z_PARAM_STR(value)
		Z_PARAM_OPTIONAL
		Z_PARAM_DOUBLE_OR_NULL(ttl_s, ttl_is_null)
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.setnx", key, bucket);
	coat_put_zstr(request.params, "value", value);
	if (!ttl_is_null && coat_kv_put_ttl(&request, ttl_s, 3) == FAILURE) {
		RETURN_THROWS();
	}
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_getset)
{
	zend_string *key;
	zend_string *value;
	zval result, *previous;
	double ttl_s = 0;
	bool ttl_is_null = true;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 4)
		Z_PARAM_STR(key)
		Z_PARAM_STR(value)
		Z_PARAM_OPTIONAL
		Z_PARAM_DOUBLE_OR_NULL(ttl_s, ttl_is_null)
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.set", key, bucket);
	coat_put_zstr(request.params, "value", value);
	if (!ttl_is_null && coat_kv_put_ttl(&request, ttl_s, 3) == FAILURE) {
		RETURN_THROWS();
	}
	coat_put_flag(request.params, "get", true);
	if (coat_kv_send_for_array(&request, &result) == FAILURE) {
		RETURN_THROWS();
	}
	previous = zend_hash_index_find(Z_ARRVAL(result), 1); /* [stored, previous] */
	if (previous) {
		RETVAL_COPY(previous);
	}
	zval_ptr_dtor(&result);
}

PHP_FUNCTION(coatcheck_kv_del)
{
	coat_kv_send_for_count(INTERNAL_FUNCTION_PARAM_PASSTHRU, "kv.del");
}

PHP_FUNCTION(coatcheck_kv_del_if_eq)
{
	zend_string *key;
	zend_string *value;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 3)
		Z_PARAM_STR(key)
		Z_PARAM_STR(value)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.del_if_eq", key, bucket);
	coat_put_zstr(request.params, "value", value);
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_getdel)
{
	zend_string *key;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 2)
		Z_PARAM_STR(key)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.getdel", key, bucket);
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_exists)
{
	coat_kv_send_for_count(INTERNAL_FUNCTION_PARAM_PASSTHRU, "kv.exists");
}

PHP_FUNCTION(coatcheck_kv_incr)
{
	zend_string *key;
	zend_long by = 1;
	double ttl_s = 0;
	bool ttl_is_null = true;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 4)
		Z_PARAM_STR(key)
		Z_PARAM_OPTIONAL
		Z_PARAM_LONG(by)
		Z_PARAM_DOUBLE_OR_NULL(ttl_s, ttl_is_null)
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.incr_by", key, bucket);
	coat_put_int(request.params, "delta", by);
	if (!ttl_is_null && coat_kv_put_ttl(&request, ttl_s, 3) == FAILURE) {
		RETURN_THROWS();
	}
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_decr)
{
	zend_string *key;
	zend_long by = 1;
	double ttl_s = 0;
	bool ttl_is_null = true;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 4)
		Z_PARAM_STR(key)
		Z_PARAM_OPTIONAL
		Z_PARAM_LONG(by)
		Z_PARAM_DOUBLE_OR_NULL(ttl_s, ttl_is_null)
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	if (by == ZEND_LONG_MIN) {
		zend_argument_value_error(2, "must be greater than PHP_INT_MIN");
		RETURN_THROWS();
	}
	coat_kv_begin(&request, "kv.incr_by", key, bucket);
	coat_put_int(request.params, "delta", -by);
	if (!ttl_is_null && coat_kv_put_ttl(&request, ttl_s, 3) == FAILURE) {
		RETURN_THROWS();
	}
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_incr_by)
{
	zend_string *key;
	zend_long delta;
	double ttl_s = 0;
	bool ttl_is_null = true;
	zend_long minimum = 0;
	bool minimum_is_null = true;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 5)
		Z_PARAM_STR(key)
		Z_PARAM_LONG(delta)
		Z_PARAM_OPTIONAL
		Z_PARAM_DOUBLE_OR_NULL(ttl_s, ttl_is_null)
		Z_PARAM_LONG_OR_NULL(minimum, minimum_is_null)
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.incr_by", key, bucket);
	coat_put_int(request.params, "delta", delta);
	if (!ttl_is_null && coat_kv_put_ttl(&request, ttl_s, 3) == FAILURE) {
		RETURN_THROWS();
	}
	if (!minimum_is_null) {
		coat_put_int(request.params, "floor", minimum);
	}
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_incr_existing)
{
	zend_string *key;
	zend_long by = 1;
	zend_long minimum = 0;
	bool minimum_is_null = true;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 4)
		Z_PARAM_STR(key)
		Z_PARAM_OPTIONAL
		Z_PARAM_LONG(by)
		Z_PARAM_LONG_OR_NULL(minimum, minimum_is_null)
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.incr_by", key, bucket);
	coat_put_int(request.params, "delta", by);
	coat_put_string(request.params, "missing", ZEND_STRL("fail"));
	if (!minimum_is_null) {
		coat_put_int(request.params, "floor", minimum);
	}
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_expire)
{
	zend_string *key;
	double ttl_s;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 3)
		Z_PARAM_STR(key)
		Z_PARAM_DOUBLE(ttl_s)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.expire", key, bucket);
	if (coat_kv_put_ttl(&request, ttl_s, 2) == FAILURE) {
		RETURN_THROWS();
	}
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_expire_if_eq)
{
	zend_string *key;
	zend_string *value;
	double ttl_s;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(3, 4)
		Z_PARAM_STR(key)
		Z_PARAM_STR(value)
		Z_PARAM_DOUBLE(ttl_s)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.expire_if_eq", key, bucket);
	coat_put_zstr(request.params, "value", value);
	if (coat_kv_put_ttl(&request, ttl_s, 3) == FAILURE) {
		RETURN_THROWS();
	}
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_ttl)
{
	zend_string *key;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 2)
		Z_PARAM_STR(key)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.ttl", key, bucket);
	coat_kv_send(&request, return_value);
	coat_kv_ttl_to_seconds(return_value);
}

PHP_FUNCTION(coatcheck_kv_pttl)
{
	zend_string *key;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 2)
		Z_PARAM_STR(key)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.ttl", key, bucket);
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_scan)
{
	zend_string *prefix = NULL;
	zend_long cursor = 0;
	zend_long count = 1000;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(0, 4)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(prefix)
		Z_PARAM_LONG(cursor)
		Z_PARAM_LONG(count)
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	if (count < 1) {
		zend_argument_value_error(3, "must be greater than or equal to 1");
		RETURN_THROWS();
	}
	coat_kv_begin(&request, "kv.scan", NULL, bucket);
	coat_put_zstr(request.params, "starts_with", prefix);
	coat_put_int(request.params, "cursor", cursor);
	coat_put_int(request.params, "count", count);
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_flush)
{
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(0, 1)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.flush", NULL, bucket);
	coat_kv_send(&request, return_value);
}

PHP_FUNCTION(coatcheck_kv_wait)
{
	zend_string *key;
	zend_long last_version;
	double timeout_s;
	zend_string *bucket = NULL;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(3, 4)
		Z_PARAM_STR(key)
		Z_PARAM_LONG(last_version)
		Z_PARAM_DOUBLE(timeout_s)
		Z_PARAM_OPTIONAL
		COAT_PARAM_STRICT_STR(bucket)
	ZEND_PARSE_PARAMETERS_END();

	if (isnan(timeout_s) || timeout_s < 0 || timeout_s * 1000 > COAT_MAX_WAIT_MS) {
		zend_argument_value_error(3, "must be between 0 and %d", COAT_MAX_WAIT_MS / 1000);
		RETURN_THROWS();
	}
	coat_kv_begin(&request, "kv.wait", key, bucket);
	if (coat_kv_put_wait(&request, last_version, (zend_long)ceil(timeout_s * 1000)) == FAILURE) {
		RETURN_THROWS();
	}
	coat_kv_send(&request, return_value);
}
