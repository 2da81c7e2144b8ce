/*
 * The functions of PHP. The tables at the end have their signatures, as in coatcheck.stub.php, and
 * say which method of the daemon a kv function calls. Its arguments become the method's parameters.
 *
 * coatcheck_kv_* throw a Coatcheck\Exception when they fail. ephpm_kv_* work like the functions of
 * ePHPm, for example with whole seconds. When they fail, they return null or false, and raise a
 * warning with the error.
 */

#include "php_coatcheck.h"
#include <math.h>

#define COAT_MAX_ARGUMENTS 9
#define COAT_MAX_TTL_S 1e12

typedef struct {
	const char *argument;
	const char *name; /* of the parameter */
	zend_long least;  /* the range of an integer, if there is one */
	zend_long most;
	zval value; /* undefined if the parameter is not sent */
} coat_param;

/* The arguments with a range, or whose parameter has another name. */
static const coat_param coat_special_arguments[] = {
	{"count", "count", 1, ZEND_LONG_MAX},
	{"create", "missing", 0, 0},
	{"lastVersion", "version", 0, ZEND_LONG_MAX},
	{"last_version", "version", 0, ZEND_LONG_MAX},
	{"prefix", "starts_with", 0, 0},
	{"timeoutMs", "timeout_ms", 0, COAT_MAX_WAIT_MS},
	{"timeout_ms", "timeout_ms", 0, COAT_MAX_WAIT_MS},
	{"token", "value", 0, 0},
	{"ttl", "ttl_ms", 0, 0},
	{"ttlSeconds", "ttl_ms", 0, 0},
};

static coat_param coat_param_for(const char *argument)
{
	for (size_t i = 0; i < sizeof(coat_special_arguments) / sizeof(coat_special_arguments[0]); i++) {
		if (strcmp(coat_special_arguments[i].argument, argument) == 0) {
			return coat_special_arguments[i];
		}
	}
	return (coat_param){argument, argument, 0, 0, {{0}}};
}

static bool coat_take_seconds(coat_param *param, uint32_t position, double seconds)
{
	if (!(seconds > 0) || seconds > COAT_MAX_TTL_S) {
		zend_argument_value_error(position, "must be greater than 0 and at most %.0f", COAT_MAX_TTL_S);
		return false;
	}
	ZVAL_LONG(&param->value, (zend_long)ceil(seconds * 1000));
	return true;
}

static bool coat_take_int(coat_param *param, uint32_t position, zend_long number)
{
	if (param->most == ZEND_LONG_MAX && number < param->least) {
		zend_argument_value_error(position, "must be greater than or equal to " ZEND_LONG_FMT, param->least);
		return false;
	}
	if (param->most > 0 && (number < param->least || number > param->most)) {
		zend_argument_value_error(position, "must be between 0 and " ZEND_LONG_FMT, param->most);
		return false;
	}
	if (strcmp(param->argument, "ttl") == 0) { /* whole seconds; 0 or less means no expiry */
		number = MAX(0, MIN(number, (zend_long)COAT_MAX_TTL_S)) * 1000;
	}
	ZVAL_LONG(&param->value, number);
	return true;
}

/* Converts an array to a list of strings. This can run PHP code. */
static bool coat_take_keys(coat_param *param, HashTable *keys)
{
	zval *key;

	param->name = "keys";
	array_init_size(&param->value, zend_hash_num_elements(keys));
	ZEND_HASH_FOREACH_VAL(keys, key)
	{
		zend_string *name = zval_try_get_string(key);

		if (!name) {
			zval_ptr_dtor(&param->value);
			return false;
		}
		add_next_index_str(&param->value, name);
	}
	ZEND_HASH_FOREACH_END();
	return true;
}

/* Reads an argument by its type in the function's signature. Returns false after an exception. */
static bool coat_take_argument(coat_param *param, uint32_t position, const zend_internal_arg_info *info, zval *argument)
{
	uint32_t type = ZEND_TYPE_PURE_MASK(info->type);
	bool is_list = (type & MAY_BE_ARRAY) && (Z_TYPE_P(argument) == IS_ARRAY || !(type & MAY_BE_STRING)),
		 is_null = false;
	char letter = is_list                ? 'h'
	              : type & MAY_BE_STRING ? 'S'
	              : type & MAY_BE_BOOL   ? 'b'
	              : type & MAY_BE_DOUBLE ? 'd'
	                                     : 'l';
	char specifier[] = {letter, type & MAY_BE_NULL ? '!' : '\0', '\0'};
	union {
		HashTable *list;
		zend_string *string;
		bool flag;
		double seconds;
		zend_long number;
	} value;

	*param = coat_param_for(info->name);
	if (zend_parse_parameter(0, position, argument, specifier, &value, &is_null) == FAILURE) {
		return false;
	}
	if (is_null) {
		return true;
	}
	switch (letter) {
		case 'h':
			return coat_take_keys(param, value.list);
		case 'S':
			if (value.string) {
				ZVAL_STR(&param->value, value.string);
			}
			return true;
		case 'b':
			ZVAL_BOOL(&param->value, value.flag);
			return true;
		case 'd':
			return coat_take_seconds(param, position, value.seconds);
		default:
			return coat_take_int(param, position, value.number);
	}
}

static void coat_put_param(coat_batch *batch, coat_buffer *out, coat_param *param)
{
	if (strcmp(param->name, "timeout_ms") == 0) {
		batch->wait_ms = Z_LVAL(param->value);
	}
	if (strcmp(param->name, "missing") != 0) {
		coat_put_value(out, param->name, &param->value);
	} else if (Z_TYPE(param->value) == IS_FALSE) {
		coat_put_string(out, "missing", ZEND_STRL("fail"));
	}
}

/* What a kv function does that its signature does not say. */
typedef enum { COAT_PLAIN, COAT_DECREMENT, COAT_IN_SECONDS } coat_kv_variant;

/* Sends the request. If it fails, it throws an exception. In an ephpm_ function, it raises a
 * warning, and the result is null. */
static void coat_kv_exchange(
	const char *method, coat_kv_variant variant, coat_param *params, uint32_t count, bool is_ephpm, zval *result)
{
	coat_batch batch;
	coat_error err;
	coat_buffer *out;

	coat_batch_begin(&batch, &COAT_G(settings), &err);
	out = coat_request(&batch, method, strlen(method));
	for (uint32_t i = 0; i < count; i++) {
		if (!Z_ISUNDEF(params[i].value)) {
			coat_put_param(&batch, out, &params[i]);
		}
	}
	if (variant == COAT_DECREMENT) {
		coat_put_int(out, "delta", -1);
	}
	if (coat_exchange(&batch)) {
		coat_to_zval(&batch.result, result);
	} else if (is_ephpm) {
		php_error_docref(NULL, E_WARNING, "coatcheck at %s: %s", batch.conn->socket, err.message);
	} else {
		coat_throw(&batch);
	}
}

/* Gives each value in an answer the key that was asked for. */
static void coat_combine(zval *result, HashTable *keys)
{
	zval values = *result, *key, *value;
	uint32_t at = 0;

	array_init_size(result, zend_hash_num_elements(keys));
	ZEND_HASH_FOREACH_VAL(keys, key)
	{
		value = zend_hash_index_find(Z_ARRVAL(values), at++);
		if (value) {
			Z_TRY_ADDREF_P(value);
			zend_symtable_update(Z_ARRVAL_P(result), Z_STR_P(key), value);
		}
	}
	ZEND_HASH_FOREACH_END();
	zval_ptr_dtor(&values);
}

/* Converts an answer to the function's type. */
static void coat_convert_result(zval *result, uint32_t type, coat_kv_variant variant)
{
	if (Z_TYPE_P(result) == IS_NULL && !(type & MAY_BE_NULL)) {
		ZVAL_FALSE(result);
	} else if (Z_TYPE_P(result) == IS_LONG && type == MAY_BE_BOOL) {
		ZVAL_BOOL(result, Z_LVAL_P(result) > 0);
	} else if (Z_TYPE_P(result) == IS_LONG && type == MAY_BE_ARRAY) {
		ZVAL_EMPTY_ARRAY(result);
	} else if (Z_TYPE_P(result) == IS_LONG && variant == COAT_IN_SECONDS && Z_LVAL_P(result) > 0) {
		ZVAL_LONG(result, (Z_LVAL_P(result) - 1) / 1000 + 1);
	}
}

/* Calls a method with the arguments of the current function. `info` is its signature: the type of
 * the result, and the arguments. */
static void coat_kv(
	INTERNAL_FUNCTION_PARAMETERS, const char *method, coat_kv_variant variant, const zend_internal_arg_info *info)
{
	uint32_t least = EX(func)->common.required_num_args, most = EX(func)->common.num_args, taken = 0;
	bool is_ephpm = strncmp(ZSTR_VAL(EX(func)->common.function_name), "ephpm_", strlen("ephpm_")) == 0;
	coat_param params[COAT_MAX_ARGUMENTS];
	HashTable *keys;

	if (ZEND_NUM_ARGS() < least || ZEND_NUM_ARGS() > most) {
		zend_wrong_parameters_count_error(least, most);
		RETURN_THROWS();
	}
	/* All arguments are read before the request is begun, because reading them can run PHP code. */
	while (taken < ZEND_NUM_ARGS() &&
		   coat_take_argument(&params[taken], taken + 1, &info[taken + 1], ZEND_CALL_ARG(execute_data, taken + 1))) {
		taken++;
	}
	keys = taken > 0 && Z_TYPE(params[0].value) == IS_ARRAY ? Z_ARRVAL(params[0].value) : NULL;
	if (taken == ZEND_NUM_ARGS()) {
		if (keys && zend_hash_num_elements(keys) == 0) {
			ZVAL_LONG(return_value, 0); /* there is nothing to ask */
		} else {
			coat_kv_exchange(method, variant, params, taken, is_ephpm, return_value);
		}
		coat_convert_result(return_value, ZEND_TYPE_PURE_MASK(info->type), variant);
		if (keys && Z_TYPE_P(return_value) == IS_ARRAY) {
			coat_combine(return_value, keys);
		}
	}
	if (keys) {
		zval_ptr_dtor(&params[0].value);
	}
}

/* ---- signatures ---- */

/* clang-format off */
#define ARG(name, type) ZEND_ARG_TYPE_INFO(0, name, type, 0)
#define OPTIONAL(name, type, preset) ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, name, type, 0, preset)
#define OR_NULL(name, type) ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, name, type, 1, "null")
#define KEY ARG(key, IS_STRING)
#define VALUE ARG(value, IS_STRING)
#define TTL ARG(ttlSeconds, IS_DOUBLE)
#define TTL_OR_NULL OR_NULL(ttlSeconds, IS_DOUBLE)
#define BUCKET OPTIONAL(bucket, IS_STRING, "\"\"")

#define NIL MAY_BE_NULL
#define BOOL MAY_BE_BOOL
#define INT MAY_BE_LONG
#define STRING MAY_BE_STRING
#define ARRAY MAY_BE_ARRAY
#define NO MAY_BE_FALSE

/* F(name, number of required arguments, type of the result, arguments) */
#define COAT_OTHER_FUNCTIONS(F) \
	F(coatcheck_call, 1, MAY_BE_ANY, ARG(method, IS_STRING) OPTIONAL(params, IS_ARRAY, "[]") OR_NULL(timeoutMs, IS_LONG)) \
	F(coatcheck_gate_claim, 2, BOOL, ARG(address, IS_STRING) ARG(ticket, IS_STRING)) \
	F(coatcheck_gate_release, 0, MAY_BE_VOID, ) \
	F(coatcheck_end_request, 0, MAY_BE_VOID, ) \
	F(coatcheck_pipeline, 1, ARRAY, ARG(calls, IS_ARRAY)) \
	F(coatcheck_session_last_error, 0, MAY_BE_STRING | NIL, ) \
	F(coatcheck_session_info, 0, ARRAY | NIL, ) \
	F(coatcheck_session_handle, 1, STRING, ARG(id, IS_STRING)) \
	F(coatcheck_session_list, 1, ARRAY, ARG(label, IS_STRING)) \
	F(coatcheck_session_end, 2, BOOL, ARG(label, IS_STRING) ARG(handle, IS_STRING)) \
	F(coatcheck_session_end_others, 1, INT, ARG(label, IS_STRING)) \
	F(coatcheck_session_end_all, 1, INT, ARG(label, IS_STRING)) \
	F(coatcheck_session_label, 1, BOOL, ARG(label, IS_STRING))

/* F(name, number of required arguments, type of the result, arguments, method, variant) */
#define COAT_KV_FUNCTIONS(F) \
	F(coatcheck_kv_get, 1, STRING | NIL, KEY BUCKET, "kv.get", COAT_PLAIN) \
	F(coatcheck_kv_mget, 1, ARRAY, ARG(keys, IS_ARRAY) BUCKET, "kv.mget", COAT_PLAIN) \
	F(coatcheck_kv_set, 2, BOOL | ARRAY, KEY VALUE TTL_OR_NULL OPTIONAL(nx, _IS_BOOL, "false") \
		OPTIONAL(xx, _IS_BOOL, "false") OR_NULL(ifeq, IS_STRING) OPTIONAL(keepttl, _IS_BOOL, "false") \
		OPTIONAL(get, _IS_BOOL, "false") BUCKET, "kv.set", COAT_PLAIN) \
	F(coatcheck_kv_setnx, 2, BOOL, KEY VALUE TTL_OR_NULL BUCKET, "kv.setnx", COAT_PLAIN) \
	F(coatcheck_kv_del, 1, INT, ZEND_ARG_TYPE_MASK(0, key, STRING | ARRAY, NULL) BUCKET, "kv.del", COAT_PLAIN) \
	F(coatcheck_kv_del_if_eq, 2, BOOL, KEY VALUE BUCKET, "kv.del_if_eq", COAT_PLAIN) \
	F(coatcheck_kv_exists, 1, BOOL, KEY BUCKET, "kv.exists", COAT_PLAIN) \
	F(coatcheck_kv_incr, 1, INT, KEY BUCKET, "kv.incr_by", COAT_PLAIN) \
	F(coatcheck_kv_decr, 1, INT, KEY BUCKET, "kv.incr_by", COAT_DECREMENT) \
	F(coatcheck_kv_incr_by, 2, INT | NIL, KEY ARG(delta, IS_LONG) TTL_OR_NULL OPTIONAL(create, _IS_BOOL, "true") \
		OR_NULL(floor, IS_LONG) BUCKET, "kv.incr_by", COAT_PLAIN) \
	F(coatcheck_kv_expire, 2, BOOL, KEY TTL BUCKET, "kv.expire", COAT_PLAIN) \
	F(coatcheck_kv_expire_if_eq, 3, BOOL, KEY VALUE TTL BUCKET, "kv.expire_if_eq", COAT_PLAIN) \
	F(coatcheck_kv_getdel, 1, STRING | NIL, KEY BUCKET, "kv.getdel", COAT_PLAIN) \
	F(coatcheck_kv_ttl, 1, INT, KEY BUCKET, "kv.ttl", COAT_IN_SECONDS) \
	F(coatcheck_kv_pttl, 1, INT, KEY BUCKET, "kv.ttl", COAT_PLAIN) \
	F(coatcheck_kv_scan, 0, ARRAY, OPTIONAL(prefix, IS_STRING, "\"\"") OPTIONAL(cursor, IS_LONG, "0") \
		OPTIONAL(count, IS_LONG, "1000") BUCKET, "kv.scan", COAT_PLAIN) \
	F(coatcheck_kv_flush_all, 0, BOOL, BUCKET, "kv.flush", COAT_PLAIN) \
	F(coatcheck_kv_wait, 3, ARRAY | NO, KEY ARG(lastVersion, IS_LONG) ARG(timeoutMs, IS_LONG) BUCKET, "kv.wait", COAT_PLAIN)

#define COAT_EPHPM_FUNCTIONS(F) \
	F(ephpm_kv_get, 1, STRING | NIL, KEY, "kv.get", COAT_PLAIN) \
	F(ephpm_kv_set, 2, BOOL, KEY VALUE OPTIONAL(ttl, IS_LONG, "0"), "kv.set", COAT_PLAIN) \
	F(ephpm_kv_setnx, 2, BOOL, KEY VALUE OPTIONAL(ttl, IS_LONG, "0"), "kv.setnx", COAT_PLAIN) \
	F(ephpm_kv_del, 1, INT | NO, KEY, "kv.del", COAT_PLAIN) \
	F(ephpm_kv_del_if_eq, 2, BOOL, KEY ARG(token, IS_STRING), "kv.del_if_eq", COAT_PLAIN) \
	F(ephpm_kv_exists, 1, BOOL, KEY, "kv.exists", COAT_PLAIN) \
	F(ephpm_kv_incr, 1, INT | NO, KEY, "kv.incr_by", COAT_PLAIN) \
	F(ephpm_kv_decr, 1, INT | NO, KEY, "kv.incr_by", COAT_DECREMENT) \
	F(ephpm_kv_incr_by, 2, INT | NO, KEY ARG(delta, IS_LONG), "kv.incr_by", COAT_PLAIN) \
	F(ephpm_kv_expire, 2, BOOL, KEY ARG(ttl, IS_LONG), "kv.expire", COAT_PLAIN) \
	F(ephpm_kv_ttl, 1, INT | NO, KEY, "kv.ttl", COAT_IN_SECONDS) \
	F(ephpm_kv_pttl, 1, INT | NO, KEY, "kv.ttl", COAT_PLAIN) \
	F(ephpm_kv_flush_all, 0, BOOL, , "kv.flush", COAT_PLAIN) \
	F(ephpm_kv_wait, 3, ARRAY | NO, KEY ARG(last_version, IS_LONG) ARG(timeout_ms, IS_LONG), "kv.wait", COAT_PLAIN)

#define COAT_SIGNATURE(name, required, result, ...) \
	ZEND_BEGIN_ARG_WITH_RETURN_TYPE_MASK_EX(arginfo_##name, 0, required, result) \
	__VA_ARGS__ \
	ZEND_END_ARG_INFO()

#define COAT_KV_FUNCTION(name, required, result, arguments, method, variant) \
	COAT_SIGNATURE(name, required, result, arguments) \
	static PHP_FUNCTION(name) \
	{ \
		coat_kv(INTERNAL_FUNCTION_PARAM_PASSTHRU, method, variant, arginfo_##name); \
	}

#define COAT_ENTRY(name, ...) PHP_FE(name, arginfo_##name)

COAT_OTHER_FUNCTIONS(COAT_SIGNATURE)
COAT_KV_FUNCTIONS(COAT_KV_FUNCTION)
COAT_EPHPM_FUNCTIONS(COAT_KV_FUNCTION)

const zend_function_entry coat_functions[] = {
	COAT_OTHER_FUNCTIONS(COAT_ENTRY)
	COAT_KV_FUNCTIONS(COAT_ENTRY)
	PHP_FE_END
};
/* clang-format on */

zend_result coat_register_aliases(void)
{
	static const zend_function_entry aliases[] = {COAT_EPHPM_FUNCTIONS(COAT_ENTRY) PHP_FE_END};

	for (const zend_function_entry *entry = aliases; entry->fname; entry++) {
		const zend_function_entry one[] = {*entry, ZEND_FE_END};

		if (!zend_hash_str_exists(CG(function_table), entry->fname, strlen(entry->fname)) &&
			zend_register_functions(NULL, one, NULL, MODULE_PERSISTENT) == FAILURE) {
			return FAILURE;
		}
	}
	return SUCCESS;
}
