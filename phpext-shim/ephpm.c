/* The ePHPm-compatible ephpm_kv_* functions, documented in ephpm.stub.php. */

#include "php_coatcheck.h"
#include "ephpm_arginfo.h"
#include "kv.h"

zend_result coat_register_ephpm_functions(void)
{
	for (const zend_function_entry *entry = ext_functions; entry->fname; entry++) {
		const zend_function_entry entries[] = {*entry, ZEND_FE_END};

		if (zend_hash_str_exists(CG(function_table), entry->fname, strlen(entry->fname))) {
			continue;
		}
		if (zend_register_functions(NULL, entries, NULL, MODULE_PERSISTENT) == FAILURE) {
			return FAILURE;
		}
	}
	return SUCCESS;
}

static int64_t coat_ephpm_ttl_ms(int64_t ttl_s)
{
	return MAX(0, MIN(ttl_s, (int64_t)COAT_MAX_TTL_S)) * 1000;
}

/* On failure, warns and leaves the return value null. */
static zend_result coat_ephpm_send(coat_kv_request *request, zval *return_value)
{
	if (!coat_batch_execute(&request->batch)) {
		php_error_docref(NULL, E_WARNING, "coatcheck at %s: %s", request->batch.conn->socket, request->err.message);
		return FAILURE;
	}
	coat_to_zval(&request->batch.result, return_value);
	return SUCCESS;
}

static void coat_ephpm_send_or_false(coat_kv_request *request, zval *return_value)
{
	coat_ephpm_send(request, return_value);
	if (Z_TYPE_P(return_value) == IS_NULL) {
		RETURN_FALSE;
	}
}

PHP_FUNCTION(ephpm_kv_get)
{
	zend_string *key;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	if (coat_near_cache_read(&(coat_cache_read){.key = key}, 1, return_value)) {
		return;
	}
	coat_kv_begin(&request, "kv.get", key, NULL);
	if (coat_ephpm_send(&request, return_value) == SUCCESS) {
		coat_near_cache_attach();
	}
}

PHP_FUNCTION(ephpm_kv_set)
{
	zend_string *key;
	zend_string *value;
	zend_long ttl_s = 0;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 3)
		Z_PARAM_STR(key)
		Z_PARAM_STR(value)
		Z_PARAM_OPTIONAL
		Z_PARAM_LONG(ttl_s)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.set", key, NULL);
	coat_put_zstr(request.params, "value", value);
	coat_put_int(request.params, "ttl_ms", coat_ephpm_ttl_ms(ttl_s));
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_setnx)
{
	zend_string *key;
	zend_string *value;
	zend_long ttl_s = 0;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 3)
		Z_PARAM_STR(key)
		Z_PARAM_STR(value)
		Z_PARAM_OPTIONAL
		Z_PARAM_LONG(ttl_s)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.setnx", key, NULL);
	coat_put_zstr(request.params, "value", value);
	coat_put_int(request.params, "ttl_ms", coat_ephpm_ttl_ms(ttl_s));
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_del)
{
	zend_string *key;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.del", key, NULL);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_del_if_eq)
{
	zend_string *key;
	zend_string *token;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 2)
		Z_PARAM_STR(key)
		Z_PARAM_STR(token)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.del_if_eq", key, NULL);
	coat_put_zstr(request.params, "value", token);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_exists)
{
	zend_string *key;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.exists", key, NULL);
	coat_ephpm_send_or_false(&request, return_value);
	convert_to_boolean(return_value);
}

PHP_FUNCTION(ephpm_kv_incr)
{
	zend_string *key;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.incr_by", key, NULL);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_decr)
{
	zend_string *key;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.incr_by", key, NULL);
	coat_put_int(request.params, "delta", -1);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_incr_by)
{
	zend_string *key;
	zend_long delta;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 2)
		Z_PARAM_STR(key)
		Z_PARAM_LONG(delta)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.incr_by", key, NULL);
	coat_put_int(request.params, "delta", delta);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_expire)
{
	zend_string *key;
	zend_long ttl_s;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(2, 2)
		Z_PARAM_STR(key)
		Z_PARAM_LONG(ttl_s)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.expire", key, NULL);
	coat_put_int(request.params, "ttl_ms", coat_ephpm_ttl_ms(ttl_s));
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_ttl)
{
	zend_string *key;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.ttl", key, NULL);
	coat_ephpm_send_or_false(&request, return_value);
	coat_kv_ttl_to_seconds(return_value);
}

PHP_FUNCTION(ephpm_kv_pttl)
{
	zend_string *key;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.ttl", key, NULL);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_flush_all)
{
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_NONE();

	coat_kv_begin(&request, "kv.flush", NULL, NULL);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_wait)
{
	zend_string *key;
	zend_long last_version;
	zend_long timeout_ms;
	coat_kv_request request;

	ZEND_PARSE_PARAMETERS_START(3, 3)
		Z_PARAM_STR(key)
		Z_PARAM_LONG(last_version)
		Z_PARAM_LONG(timeout_ms)
	ZEND_PARSE_PARAMETERS_END();

	coat_kv_begin(&request, "kv.wait", key, NULL);
	if (coat_kv_put_wait(&request, last_version, timeout_ms) == FAILURE) {
		RETURN_THROWS();
	}
	coat_ephpm_send_or_false(&request, return_value);
}
