/* The ePHPm-compatible ephpm_kv_* functions, documented in ephpm.stub.php. */

#include "php_coatcheck.h"
#include "ephpm_arginfo.h"
#include "src/client/client.h"
#include "src/cache/ephpm_arguments.h"
#include "src/cache/multi_key.h"
#include "src/cache/near_cache.h"
#include "src/log_limit.h"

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

PHP_FUNCTION(ephpm_kv_attached)
{
	coat_ephpm_request request;

	ZEND_PARSE_PARAMETERS_NONE();

	coat_ephpm_begin(&request, "server.ping", NULL);
	RETURN_BOOL(coat_batch_execute(&request.batch));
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

	last_version = MAX(0, last_version);
	timeout_ms = MAX(0, MIN(timeout_ms, COAT_MAX_WAIT_MS));
	coat_ephpm_begin(&request, "kv.wait", key);
	request.batch.wait_ms = timeout_ms;
	coat_put_int(request.params, "version", last_version);
	coat_put_int(request.params, "timeout_ms", timeout_ms);
	coat_ephpm_send_or_false(&request, return_value);
}

/* On failure, warns and returns false. */
static void coat_ephpm_send_keys(coat_multi_key_call *call, zval *return_value)
{
	coat_ephpm_request request;

	call->conn = coat_connection_get(COAT_G(settings).socket);
	if (coat_multi_key_send(call, &request.batch, &request.err, return_value) == FAILURE) {
		coat_ephpm_report_failure(&request);
		RETURN_FALSE;
	}
}

PHP_FUNCTION(ephpm_kv_mget)
{
	static const coat_ephpm_param params[COAT_EPHPM_MAX_PARAMS] = {{"keys", COAT_ARG_NAMES, 0}};
	coat_ephpm_arguments arguments;

	RETVAL_FALSE;
	if (coat_ephpm_parse(execute_data, params, &arguments) == SUCCESS) {
		coat_ephpm_send_keys(&(coat_multi_key_call){.keys = &arguments.values[0]}, return_value);
	}
	coat_ephpm_free(&arguments);
}

PHP_FUNCTION(ephpm_kv_mset)
{
	static const coat_ephpm_param params[COAT_EPHPM_MAX_PARAMS] = {
		{"keys", COAT_ARG_PAIRS, 0}, {"ttl_ms", COAT_ARG_TTL, 0}};
	coat_ephpm_arguments arguments;

	RETVAL_FALSE;
	if (coat_ephpm_parse(execute_data, params, &arguments) == SUCCESS) {
		coat_multi_key_call call = {
			.keys = &arguments.values[0], .values = &arguments.values[1], .ttl_ms = Z_LVAL(arguments.values[2])};

		coat_ephpm_send_keys(&call, return_value);
	}
	coat_ephpm_free(&arguments);
}

typedef enum { COAT_FAILS_NULL, COAT_FAILS_FALSE, COAT_FAILS_ZERO, COAT_FAILS_NONE } coat_ephpm_failure;

/* Implements a function that returns the result of one request as it is. */
static void coat_ephpm_forward(
	INTERNAL_FUNCTION_PARAMETERS, const char *method, coat_ephpm_failure failure, const coat_ephpm_param *params)
{
	coat_ephpm_arguments arguments;
	coat_ephpm_request request;
	zend_result result = coat_ephpm_parse(execute_data, params, &arguments);

	if (result == SUCCESS) {
		coat_ephpm_begin(&request, method, NULL);
		coat_ephpm_put(request.params, &arguments);
		result = coat_ephpm_send(&request, return_value);
	}
	coat_ephpm_free(&arguments);
	if (result == SUCCESS || EG(exception)) {
		return;
	}
	switch (failure) {
		case COAT_FAILS_NULL:
			RETURN_NULL();
		case COAT_FAILS_FALSE:
			RETURN_FALSE;
		case COAT_FAILS_ZERO:
			RETURN_LONG(0);
		case COAT_FAILS_NONE:
			RETURN_STRING("none");
	}
}

#define COAT_FORWARD(function, method, failure, ...)                                                \
	PHP_FUNCTION(ephpm_kv_##function)                                                               \
	{                                                                                               \
		static const coat_ephpm_param params[COAT_EPHPM_MAX_PARAMS] = {__VA_ARGS__};                \
                                                                                                    \
		coat_ephpm_forward(INTERNAL_FUNCTION_PARAM_PASSTHRU, method, COAT_FAILS_##failure, params); \
	}

/* clang-format off */
#define ARG(kind, name)      {name, COAT_ARG_##kind, 0}
#define NUMBER(name, absent) {name, COAT_ARG_INT, absent}
#define KEY                  ARG(STRING, "key")
#define FIELD                ARG(STRING, "field")
#define VALUE                ARG(STRING, "value")

/*           function   method           fails  arguments */
COAT_FORWARD(set,       "kv.set",        FALSE, KEY, VALUE, ARG(TTL, "ttl_ms"))
COAT_FORWARD(setnx,     "kv.setnx",      FALSE, KEY, VALUE, ARG(TTL, "ttl_ms"))
COAT_FORWARD(del,       "kv.del",        FALSE, KEY)
COAT_FORWARD(del_if_eq, "kv.del_if_eq",  FALSE, KEY, VALUE)
COAT_FORWARD(incr,      "kv.incr_by",    FALSE, KEY)
COAT_FORWARD(decr,      "kv.incr_by",    FALSE, KEY, NUMBER("delta", -1))
COAT_FORWARD(incr_by,   "kv.incr_by",    FALSE, KEY, NUMBER("delta", 1))
COAT_FORWARD(expire,    "kv.expire",     FALSE, KEY, ARG(TTL, "ttl_ms"))
COAT_FORWARD(pttl,      "kv.ttl",        FALSE, KEY)
COAT_FORWARD(flush_all, "kv.flush",      FALSE, ARG(STRING, NULL))
COAT_FORWARD(getdel,    "kv.getdel",     NULL,  KEY)
COAT_FORWARD(getex,     "kv.getex",      NULL,  KEY, ARG(STRICT_TTL, "ttl_ms"))
COAT_FORWARD(persist,   "kv.persist",    FALSE, KEY)
COAT_FORWARD(set_if_eq, "kv.set",        FALSE, KEY, ARG(STRING, "ifeq"), VALUE, ARG(TTL_OR_KEEP, "ttl_ms"))
COAT_FORWARD(append,    "kv.append",     FALSE, KEY, VALUE)
COAT_FORWARD(strlen,    "kv.strlen",     ZERO,  KEY)
COAT_FORWARD(type,      "kv.type",       NONE,  KEY)
COAT_FORWARD(scan,      "kv.scan",       FALSE, ARG(CURSOR, "cursor"), ARG(STRING_OR_NULL, "match"), {"count", COAT_ARG_COUNT, 10})
COAT_FORWARD(hget,      "kv.hget",       NULL,  KEY, FIELD)
COAT_FORWARD(hset,      "kv.hset",       FALSE, KEY, ARG(PAIRS_OR_PAIR, "fields"))
COAT_FORWARD(hsetnx,    "kv.hsetnx",     FALSE, KEY, FIELD, VALUE)
COAT_FORWARD(hmget,     "kv.hmget",      FALSE, KEY, ARG(NAMES, "fields"))
COAT_FORWARD(hgetall,   "kv.hgetall",    FALSE, KEY)
COAT_FORWARD(hkeys,     "kv.hkeys",      FALSE, KEY)
COAT_FORWARD(hvals,     "kv.hvals",      FALSE, KEY)
COAT_FORWARD(hdel,      "kv.hdel",       ZERO,  KEY, ARG(NAMES_OR_NAME, "fields"))
COAT_FORWARD(hexists,   "kv.hexists",    FALSE, KEY, FIELD)
COAT_FORWARD(hlen,      "kv.hlen",       ZERO,  KEY)
COAT_FORWARD(hincr_by,  "kv.hincr_by",   FALSE, KEY, FIELD, NUMBER("delta", 1))
/* clang-format on */
