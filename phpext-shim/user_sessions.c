/*
 * Lists and ends the sessions that carry a label. Every request names the site's prefix, even an
 * empty one, because without it the daemon would cover the sessions of other sites too.
 */

#include "php_coatcheck.h"
#include "handle.h"
#include "php_coatcheck_compat.h"

typedef struct {
	coat_settings settings;
	coat_batch batch;
	coat_error err;
	coat_buffer *params;
} coat_label_request;

static bool coat_is_save_handler(void)
{
	return COAT_G(session) || PS(mod) == &coat_session_module;
}

bool coat_forward_to_package(INTERNAL_FUNCTION_PARAMETERS, const char *method)
{
	zend_class_entry *package = zend_hash_str_find_ptr(EG(class_table), ZEND_STRL("coatcheck\\session\\activehandler"));
	zend_function *function;

	if (coat_is_save_handler() || !package) {
		return false;
	}
	function = zend_hash_str_find_ptr_lc(&package->function_table, method, strlen(method));
	if (!function) {
		return false;
	}
	zend_call_known_function(
		function, NULL, package, return_value, ZEND_NUM_ARGS(), ZEND_CALL_ARG(execute_data, 1), NULL);
	return true;
}

/* Throws and returns false if the label or the configuration is invalid. */
static bool coat_begin_label_request(coat_label_request *request, const char *method, const zend_string *label)
{
	char error[256];

	if (!coat_is_save_handler()) {
		zend_throw_error(NULL, "coatcheck is not the session save handler");
		return false;
	}
	if (ZSTR_LEN(label) == 0) {
		zend_argument_value_error(1, "must not be empty");
		return false;
	}
	if (COAT_G(session)) {
		request->settings = COAT_G(session)->settings;
	} else if (!coat_settings_load(&request->settings, COAT_INI_STRING("session.save_path"), error, sizeof(error))) {
		zend_value_error("coatcheck: session.save_path: %s", error);
		return false;
	}
	coat_batch_begin(&request->batch, &request->settings, &request->err);
	request->params = coat_batch_add(&request->batch, method, strlen(method));
	coat_put_string(request->params, "prefix", request->settings.prefix, request->settings.prefix_length);
	coat_put_flag(request->params, "own_user", true);
	coat_put_string(request->params, "label", ZSTR_VAL(label), ZSTR_LEN(label));
	return true;
}

/* Returns the response's integer, or the length of its list. Throws and returns 0 on failure. */
static zend_long coat_send_label_request(coat_label_request *request, coat_type expected)
{
	coat_value result;

	if (coat_batch_execute(&request->batch)) {
		if (coat_read_value(&request->batch.result, &result) && result.type == expected) {
			return (zend_long)result.number;
		}
		coat_error_set(&request->err, COAT_ERROR_PROTOCOL, "the response has an unexpected type");
	}
	coat_throw(&request->batch);
	return 0;
}

static void coat_add_session_row(zval *list, coat_cursor session)
{
	coat_handle current = {0}, handle;
	zval row;

	if (PS(id)) {
		current = coat_handle_of(ZSTR_VAL(PS(id)), ZSTR_LEN(PS(id)));
	}
	coat_map_copy_string(session, "handle", handle.text, sizeof(handle.text));
	array_init(&row);
	add_assoc_string(&row, "handle", handle.text);
	add_assoc_bool(&row, "current", strcmp(handle.text, current.text) == 0);
	add_assoc_bool(&row, "locked", coat_map_get(session, "locked", COAT_BOOL).number);
	add_assoc_long(&row, "size", (zend_long)coat_map_get(session, "size", COAT_INT).number);
	add_assoc_long(&row, "ttl_ms", (zend_long)coat_map_get(session, "ttl_ms", COAT_INT).number);
	add_next_index_zval(list, &row);
}

PHP_FUNCTION(coatcheck_session_handle)
{
	zend_string *id;
	coat_handle handle;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(id)
	ZEND_PARSE_PARAMETERS_END();

	handle = coat_handle_of(ZSTR_VAL(id), ZSTR_LEN(id));
	RETURN_STRING(handle.text);
}

PHP_FUNCTION(coatcheck_session_list)
{
	zend_string *label;
	coat_label_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(label)
	ZEND_PARSE_PARAMETERS_END();

	if (coat_forward_to_package(INTERNAL_FUNCTION_PARAM_PASSTHRU, "listSessions")) {
		return;
	}
	if (!coat_begin_label_request(&request, "server.sessions", label)) {
		RETURN_THROWS();
	}
	array_init(return_value);
	for (zend_long remaining = coat_send_label_request(&request, COAT_LIST); remaining > 0; remaining--) {
		coat_add_session_row(return_value, request.batch.result);
		coat_skip_value(&request.batch.result, 0);
	}
}

PHP_FUNCTION(coatcheck_session_end)
{
	zend_string *label, *handle;
	coat_label_request request;

	ZEND_PARSE_PARAMETERS_START(2, 2)
		Z_PARAM_STR(label)
		Z_PARAM_STR(handle)
	ZEND_PARSE_PARAMETERS_END();

	if (coat_forward_to_package(INTERNAL_FUNCTION_PARAM_PASSTHRU, "endSession")) {
		return;
	}
	if (!coat_begin_label_request(&request, "session.end", label)) {
		RETURN_THROWS();
	}
	if (ZSTR_LEN(handle) != COAT_HANDLE_LENGTH) { /* usually form input, so not an error */
		RETURN_FALSE;
	}
	coat_put_string(request.params, "handle", ZSTR_VAL(handle), ZSTR_LEN(handle));
	RETURN_BOOL(coat_send_label_request(&request, COAT_INT) > 0);
}

PHP_FUNCTION(coatcheck_session_end_others)
{
	zend_string *label;
	coat_label_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(label)
	ZEND_PARSE_PARAMETERS_END();

	if (coat_forward_to_package(INTERNAL_FUNCTION_PARAM_PASSTHRU, "endOtherSessions")) {
		return;
	}
	if (!coat_begin_label_request(&request, "session.end", label)) {
		RETURN_THROWS();
	}
	if (PS(id)) {
		coat_put_string(request.params, "except", ZSTR_VAL(PS(id)), ZSTR_LEN(PS(id)));
	}
	RETURN_LONG(coat_send_label_request(&request, COAT_INT));
}

PHP_FUNCTION(coatcheck_session_end_all)
{
	zend_string *label;
	coat_label_request request;

	ZEND_PARSE_PARAMETERS_START(1, 1)
		Z_PARAM_STR(label)
	ZEND_PARSE_PARAMETERS_END();

	if (coat_forward_to_package(INTERNAL_FUNCTION_PARAM_PASSTHRU, "endAllSessions")) {
		return;
	}
	if (!coat_begin_label_request(&request, "session.end", label)) {
		RETURN_THROWS();
	}
	RETURN_LONG(coat_send_label_request(&request, COAT_INT));
}
