#include "src/cache/ephpm_arguments.h"

#define COAT_MAX_TTL_S 1000000000000
#define COAT_MAX_KEY_BYTES 65535

/* Returns the slot for the value of a parameter. */
static zval *coat_add_parameter(coat_ephpm_arguments *arguments, const char *name)
{
	arguments->names[arguments->count] = name;
	return &arguments->values[arguments->count++];
}

static zval *coat_add_list(coat_ephpm_arguments *arguments, const char *name)
{
	zval *list = coat_add_parameter(arguments, name);

	array_init(list);
	return list;
}

static zend_result coat_reject_type(uint32_t number, zend_expected_type expected, zval *arg)
{
	zend_wrong_parameter_type_error(number, expected, arg);
	return FAILURE;
}

static zend_result coat_reject_value(uint32_t number, const char *requirement)
{
	php_error_docref(NULL, E_WARNING, "Argument #%u must %s", number, requirement);
	return FAILURE;
}

static zend_result coat_parse_string(
	zval *arg, uint32_t number, const coat_ephpm_param *param, coat_ephpm_arguments *arguments)
{
	bool is_nullable = param->kind == COAT_ARG_STRING_OR_NULL;
	zend_string *string = NULL;

	if (arg && !zend_parse_arg_str(arg, &string, is_nullable, number)) {
		return coat_reject_type(number, is_nullable ? Z_EXPECTED_STRING_OR_NULL : Z_EXPECTED_STRING, arg);
	}
	if (string) {
		zval *value = coat_add_parameter(arguments, param->name);

		ZVAL_STR_COPY(value, string);
	}
	return SUCCESS;
}

static zend_result coat_parse_number(
	zval *arg, uint32_t number, const coat_ephpm_param *param, coat_ephpm_arguments *arguments)
{
	zend_long n = param->absent;
	bool is_null;
	zval *value;

	if (arg && !zend_parse_arg_long(arg, &n, &is_null, false, number)) {
		return coat_reject_type(number, Z_EXPECTED_LONG, arg);
	}
	if (param->kind == COAT_ARG_TTL_OR_KEEP && n == -1) {
		value = coat_add_parameter(arguments, "keepttl");
		ZVAL_TRUE(value);
		return SUCCESS;
	}
	if (n < 0 && param->kind == COAT_ARG_TTL_OR_KEEP) {
		return coat_reject_value(number, "be at least -1");
	}
	if (n < 0 && (param->kind == COAT_ARG_STRICT_TTL || param->kind == COAT_ARG_CURSOR)) {
		return coat_reject_value(number, "be at least 0");
	}
	if (param->kind == COAT_ARG_COUNT) {
		n = MAX(1, n);
	} else if (param->kind != COAT_ARG_INT && param->kind != COAT_ARG_CURSOR) {
		n = MAX(0, MIN(n, COAT_MAX_TTL_S)) * 1000;
	}
	value = coat_add_parameter(arguments, param->name);
	ZVAL_LONG(value, n);
	return SUCCESS;
}

static zend_result coat_collect_names(HashTable *array, uint32_t number, zval *names)
{
	zval *name;

	ZEND_HASH_FOREACH_VAL(array, name) {
		ZVAL_DEREF(name);
		if (Z_TYPE_P(name) != IS_STRING && Z_TYPE_P(name) != IS_LONG) {
			return coat_reject_value(number, "contain only strings and integers");
		}
		add_next_index_str(names, zval_get_string(name));
	}
	ZEND_HASH_FOREACH_END();
	return SUCCESS;
}

static zend_result coat_collect_pairs(HashTable *array, uint32_t number, zval *names, zval *values)
{
	zend_ulong index;
	zend_string *name;
	zval *value;

	ZEND_HASH_FOREACH_KEY_VAL(array, index, name, value) {
		zend_string *string;

		ZVAL_DEREF(value);
		if (Z_TYPE_P(value) == IS_ARRAY) {
			return coat_reject_value(number, "not contain arrays");
		}
		string = zval_try_get_string(value);
		if (!string) {
			return FAILURE;
		}
		add_next_index_str(values, string);
		add_next_index_str(names, name ? zend_string_copy(name) : zend_long_to_str((zend_long)index));
	}
	ZEND_HASH_FOREACH_END();
	return SUCCESS;
}

/* The daemon would find an invalid key only after the earlier parts of a split call were written. */
static zend_result coat_check_keys(HashTable *array, uint32_t number)
{
	zend_string *key;

	ZEND_HASH_FOREACH_STR_KEY(array, key)
	{
		if (key && (ZSTR_LEN(key) == 0 || ZSTR_LEN(key) > COAT_MAX_KEY_BYTES)) {
			return coat_reject_value(number, "have keys of 1 to " ZEND_TOSTR(COAT_MAX_KEY_BYTES) " bytes");
		}
	}
	ZEND_HASH_FOREACH_END();
	return SUCCESS;
}

/* `next` is the argument after `arg`, or NULL. */
static zend_result coat_parse_array(
	zval *arg, zval *next, uint32_t number, const coat_ephpm_param *param, coat_ephpm_arguments *arguments)
{
	bool accepts_string = param->kind == COAT_ARG_NAMES_OR_NAME || param->kind == COAT_ARG_PAIRS_OR_PAIR;
	bool has_values = param->kind == COAT_ARG_PAIRS || param->kind == COAT_ARG_PAIRS_OR_PAIR;
	zval *names = coat_add_list(arguments, param->name);
	zval *values = has_values ? coat_add_list(arguments, "values") : NULL;
	zend_string *name = NULL;
	zend_string *value = NULL;

	if (Z_TYPE_P(arg) != IS_ARRAY && !(accepts_string && zend_parse_arg_str(arg, &name, false, number))) {
		return coat_reject_type(number, accepts_string ? Z_EXPECTED_ARRAY_OR_STRING : Z_EXPECTED_ARRAY, arg);
	}
	if (param->kind == COAT_ARG_PAIRS && coat_check_keys(Z_ARRVAL_P(arg), number) == FAILURE) {
		return FAILURE;
	}
	if (param->kind == COAT_ARG_PAIRS_OR_PAIR) {
		if (next && !zend_parse_arg_str(next, &value, true, number + 1)) {
			return coat_reject_type(number + 1, Z_EXPECTED_STRING_OR_NULL, next);
		}
		if ((name == NULL) != (value == NULL)) {
			return coat_reject_value(number + 1, name ? "be passed with a field" : "be omitted with an array");
		}
	}
	if (!name) {
		return values ? coat_collect_pairs(Z_ARRVAL_P(arg), number, names, values)
		              : coat_collect_names(Z_ARRVAL_P(arg), number, names);
	}
	add_next_index_str(names, zend_string_copy(name));
	if (values && value) {
		add_next_index_str(values, zend_string_copy(value));
	}
	return SUCCESS;
}

zend_result coat_ephpm_parse(
	zend_execute_data *execute_data, const coat_ephpm_param *params, coat_ephpm_arguments *arguments)
{
	const zend_function *function = EX(func);
	uint32_t passed = EX_NUM_ARGS();
	zend_result result = SUCCESS;

	arguments->count = 0;
	if (passed < function->common.required_num_args || passed > function->common.num_args) {
		zend_wrong_parameters_count_error(function->common.required_num_args, function->common.num_args);
		return FAILURE;
	}
	for (uint32_t i = 0; i < COAT_EPHPM_MAX_PARAMS && params[i].name && result == SUCCESS; i++) {
		uint32_t number = i + 1;
		zval *arg = number <= passed ? ZEND_CALL_ARG(execute_data, number) : NULL;
		zval *next = number < passed ? ZEND_CALL_ARG(execute_data, number + 1) : NULL;

		switch (params[i].kind) {
			case COAT_ARG_STRING:
			case COAT_ARG_STRING_OR_NULL:
				result = coat_parse_string(arg, number, &params[i], arguments);
				break;
			case COAT_ARG_INT:
			case COAT_ARG_CURSOR:
			case COAT_ARG_COUNT:
			case COAT_ARG_TTL:
			case COAT_ARG_STRICT_TTL:
			case COAT_ARG_TTL_OR_KEEP:
				result = coat_parse_number(arg, number, &params[i], arguments);
				break;
			default: /* arrays are never optional */
				result = arg ? coat_parse_array(arg, next, number, &params[i], arguments) : FAILURE;
				break;
		}
	}
	return result;
}

void coat_ephpm_put(coat_buffer *out, coat_ephpm_arguments *arguments)
{
	for (uint32_t i = 0; i < arguments->count; i++) {
		coat_put_value(out, arguments->names[i], &arguments->values[i]);
	}
}

void coat_ephpm_free(coat_ephpm_arguments *arguments)
{
	for (uint32_t i = 0; i < arguments->count; i++) {
		zval_ptr_dtor(&arguments->values[i]);
	}
}
