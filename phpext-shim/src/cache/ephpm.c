/* The ePHPm-compatible ephpm_kv_* functions, documented in ephpm.stub.php. */

#include "php_coatcheck.h"
#include "ephpm_arginfo.h"
#include "src/client/client.h"
#include "src/cache/near_cache.h"
#include "src/log_limit.h"

#define COAT_MAX_TTL_S 1000000000000

typedef struct {
	coat_batch batch;
	coat_error err;
	coat_buffer *params;
} coat_ephpm_request;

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
	return MAX(0, MIN(ttl_s, COAT_MAX_TTL_S)) * 1000;
}

/* `key` may be NULL. */
static void coat_ephpm_begin(coat_ephpm_request *request, const char *method, const zend_string *key)
{
	const coat_settings *settings = &COAT_G(settings);

	coat_batch_begin(&request->batch, coat_connection_get(settings->socket), settings, &request->err);
	request->params = coat_batch_add(&request->batch, method, strlen(method));
	coat_put_zstr(request->params, "key", key);
}

static void coat_ephpm_warn(const coat_ephpm_request *request)
{
	php_error_docref(NULL, E_WARNING, "coatcheck at %s: %s", request->batch.conn->socket, request->err.message);
}

/* Only the warning tells a failure from a miss, so an error handler or error_get_last() gets every one.
 * Without a handler, repetitions are suppressed as by the @ operator. */
static void coat_ephpm_report_failure(const coat_ephpm_request *request)
{
	bool is_reported_by_php = Z_ISUNDEF(EG(user_error_handler)) && (EG(error_reporting) & E_WARNING);

	if (!is_reported_by_php || coat_claim_log_line(COAT_LOG_EPHPM_FAILURE)) {
		coat_ephpm_warn(request);
		return;
	}
	EG(error_reporting) &= ~E_WARNING;
	zend_try
	{
		coat_ephpm_warn(request);
	}
	zend_catch
	{
		EG(error_reporting) |= E_WARNING; /* the worker would keep the mask after running out of memory */
		zend_bailout();
	}
	zend_end_try();
	EG(error_reporting) |= E_WARNING;
}

/* On failure, warns and leaves the return value null. */
static zend_result coat_ephpm_send(coat_ephpm_request *request, zval *return_value)
{
	if (!coat_batch_execute(&request->batch)) {
		coat_ephpm_report_failure(request);
		return FAILURE;
	}
	coat_to_zval(&request->batch.result, return_value);
	return SUCCESS;
}

static void coat_ephpm_send_or_false(coat_ephpm_request *request, zval *return_value)
{
	coat_ephpm_send(request, return_value);
	if (Z_TYPE_P(return_value) == IS_NULL) {
		RETURN_FALSE;
	}
}

PHP_FUNCTION(ephpm_kv_get)
{
	coat_connection *conn;
	zend_string *key;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	conn = coat_connection_get(COAT_G(settings).socket);
	if (coat_near_cache_read(conn, &(coat_cache_read){.key = key}, 1, return_value)) {
		return;
	}
	coat_ephpm_begin(&request, "kv.get", key);
	if (coat_ephpm_send(&request, return_value) == SUCCESS) {
		coat_near_cache_attach(conn);
	}
}

static void coat_ephpm_store(INTERNAL_FUNCTION_PARAMETERS, const char *method)
{
	zend_string *key;
	zend_string *value;
	zend_long ttl_s = 0;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(2, 3)
		Z_PARAM_STR(key)
		Z_PARAM_STR(value)
		Z_PARAM_OPTIONAL
		Z_PARAM_LONG(ttl_s)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, method, key);
	coat_put_zstr(request.params, "value", value);
	coat_put_int(request.params, "ttl_ms", coat_ephpm_ttl_ms(ttl_s));
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_set)
{
	coat_ephpm_store(INTERNAL_FUNCTION_PARAM_PASSTHRU, "kv.set");
}

PHP_FUNCTION(ephpm_kv_setnx)
{
	coat_ephpm_store(INTERNAL_FUNCTION_PARAM_PASSTHRU, "kv.setnx");
}

PHP_FUNCTION(ephpm_kv_del)
{
	zend_string *key;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.del", key);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_del_if_eq)
{
	zend_string *key;
	zend_string *token;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(2, 2)
		Z_PARAM_STR(key)
		Z_PARAM_STR(token)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.del_if_eq", key);
	coat_put_zstr(request.params, "value", token);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_exists)
{
	zend_string *key;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.exists", key);
	coat_ephpm_send_or_false(&request, return_value);
	convert_to_boolean(return_value);
}

PHP_FUNCTION(ephpm_kv_incr)
{
	zend_string *key;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.incr_by", key);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_decr)
{
	zend_string *key;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.incr_by", key);
	coat_put_int(request.params, "delta", -1);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_incr_by)
{
	zend_string *key;
	zend_long delta;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(2, 2)
		Z_PARAM_STR(key)
		Z_PARAM_LONG(delta)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.incr_by", key);
	coat_put_int(request.params, "delta", delta);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_expire)
{
	zend_string *key;
	zend_long ttl_s;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(2, 2)
		Z_PARAM_STR(key)
		Z_PARAM_LONG(ttl_s)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.expire", key);
	coat_put_int(request.params, "ttl_ms", coat_ephpm_ttl_ms(ttl_s));
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_ttl)
{
	zend_string *key;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.ttl", key);
	coat_ephpm_send_or_false(&request, return_value);
	if (Z_TYPE_P(return_value) == IS_LONG && Z_LVAL_P(return_value) > 0) { /* -1 and -2 are not durations */
		RETURN_LONG((Z_LVAL_P(return_value) - 1) / 1000 + 1);
	}
}

PHP_FUNCTION(ephpm_kv_pttl)
{
	zend_string *key;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(key)
	ZEND_PARSE_PARAMETERS_END();

	coat_ephpm_begin(&request, "kv.ttl", key);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_flush_all)
{
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_NONE();

	coat_ephpm_begin(&request, "kv.flush", NULL);
	coat_ephpm_send_or_false(&request, return_value);
}

PHP_FUNCTION(ephpm_kv_wait)
{
	zend_string *key;
	zend_long last_version;
	zend_long timeout_ms;
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_START(3, 3)
		Z_PARAM_STR(key)
		Z_PARAM_LONG(last_version)
		Z_PARAM_LONG(timeout_ms)
	ZEND_PARSE_PARAMETERS_END();

	if (last_version < 0) {
		zend_argument_value_error(2, "must be greater than or equal to 0");
		RETURN_THROWS();
	}
	if (timeout_ms < 0 || timeout_ms > COAT_MAX_WAIT_MS) {
		zend_argument_value_error(3, "must be between 0 and %d", COAT_MAX_WAIT_MS);
		RETURN_THROWS();
	}
	coat_ephpm_begin(&request, "kv.wait", key);
	request.batch.wait_ms = timeout_ms;
	coat_put_int(request.params, "version", last_version);
	coat_put_int(request.params, "timeout_ms", timeout_ms);
	coat_ephpm_send_or_false(&request, return_value);
}
