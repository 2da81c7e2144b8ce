#include "error.h"
#include "zend_exceptions.h"
#include "ext/spl/spl_exceptions.h"
#include "main/snprintf.h"
#include <stdarg.h>

/* The error code of the protocol and the exception for each kind. A kind without a code comes from
 * the client itself. */
static const struct {
	const char *code;
	const char *class_name;
} coat_kinds[COAT_ERROR_KINDS] = {
	[COAT_ERROR_INTERNAL] = {"internal", "Coatcheck\\Exception"},
	[COAT_ERROR_CONNECTION] = {NULL, "Coatcheck\\ConnectionException"},
	[COAT_ERROR_TIMEOUT] = {NULL, "Coatcheck\\TimeoutException"},
	[COAT_ERROR_BUSY] = {"busy", "Coatcheck\\BusyException"},
	[COAT_ERROR_REFUSED] = {"refused", "Coatcheck\\RefusedException"},
	[COAT_ERROR_UNREACHABLE] = {"unreachable", "Coatcheck\\UnreachableOwnerException"},
	[COAT_ERROR_TOO_LARGE] = {"too_large", "Coatcheck\\TooLargeException"},
	[COAT_ERROR_PROTOCOL] = {"protocol", "Coatcheck\\ProtocolException"},
	[COAT_ERROR_UNAVAILABLE] = {"unavailable", "Coatcheck\\UnavailableException"},
};

static zend_class_entry *coat_classes[COAT_ERROR_KINDS];

void coat_error_set(coat_error *err, coat_error_kind kind, const char *format, ...)
{
	va_list arguments;

	err->kind = kind;
	err->reason[0] = '\0';
	err->outcome_unknown = false;
	err->details = (coat_cursor){NULL, NULL};
	va_start(arguments, format);
	ap_php_vsnprintf(err->message, sizeof(err->message), format, arguments);
	va_end(arguments);
}

static coat_error_kind coat_kind_of_code(const coat_value *code)
{
	for (int kind = COAT_ERROR_INTERNAL; kind < COAT_ERROR_KINDS; kind++) {
		const char *known = coat_kinds[kind].code;

		if (known && strlen(known) == (size_t)code->number && memcmp(known, code->bytes, strlen(known)) == 0) {
			return kind;
		}
	}
	return COAT_ERROR_INTERNAL;
}

void coat_error_from_daemon(coat_error *err, const char *method, coat_cursor error)
{
	coat_value parts, code, sentence;
	size_t prefix = strlen(method);

	if (!coat_read(&error, &parts) || parts.type != COAT_LIST || parts.number != 3 || !coat_read(&error, &code) ||
		code.type != COAT_STRING || !coat_read(&error, &sentence) || sentence.type != COAT_STRING) {
		coat_error_set(err, COAT_ERROR_PROTOCOL, "%s: the daemon's error is not [code, message, details]", method);
		return;
	}
	/* Some messages of the daemon already begin with the method. */
	if ((size_t)sentence.number > prefix && memcmp(sentence.bytes, method, prefix) == 0) {
		method = "";
	}
	coat_error_set(err, coat_kind_of_code(&code), "%s%s%.*s", method, *method ? ": " : "",
		(int)MIN((size_t)sentence.number, sizeof(err->message)), sentence.bytes);
	err->details = error;
	coat_get_text(error, "reason", err->reason, sizeof(err->reason));
}

static void coat_declare_property(const char *name, zval *preset, uint32_t type_mask)
{
	zend_string *key = zend_string_init_interned(name, strlen(name), 1);

	zend_declare_typed_property(coat_classes[COAT_ERROR_INTERNAL], key, preset, ZEND_ACC_PUBLIC, NULL,
		(zend_type)ZEND_TYPE_INIT_MASK(type_mask));
}

void coat_register_exceptions(void)
{
	zend_class_entry *parent = spl_ce_RuntimeException;
	zval preset;

	for (int kind = COAT_ERROR_INTERNAL; kind < COAT_ERROR_KINDS; kind++) {
		zend_class_entry ce;

		INIT_CLASS_ENTRY_EX(ce, coat_kinds[kind].class_name, strlen(coat_kinds[kind].class_name), NULL);
		coat_classes[kind] = zend_register_internal_class_ex(&ce, parent);
		if (kind == COAT_ERROR_INTERNAL) {
			parent = coat_classes[kind];
			ZVAL_EMPTY_STRING(&preset);
			coat_declare_property("reason", &preset, MAY_BE_STRING);
			ZVAL_EMPTY_ARRAY(&preset);
			coat_declare_property("details", &preset, MAY_BE_ARRAY);
		}
	}
}

zend_class_entry *coat_exception_class(coat_error_kind kind)
{
	return coat_classes[kind];
}

void coat_exception_create(zval *exception, const coat_error *err, const char *socket)
{
	zend_class_entry *ce = coat_classes[err->kind], *base = coat_classes[COAT_ERROR_INTERNAL];
	zend_string *message = zend_strpprintf(0, "coatcheck at %s: %s", socket, err->message);
	coat_cursor details = err->details;
	zval value;

	object_init_ex(exception, ce);
	ZVAL_STR(&value, message);
	zend_update_property_ex(zend_ce_exception, Z_OBJ_P(exception), ZSTR_KNOWN(ZEND_STR_MESSAGE), &value);
	zend_string_release(message);
	zend_update_property_string(base, Z_OBJ_P(exception), ZEND_STRL("reason"), err->reason);
	coat_to_zval(&details, &value);
	if (Z_TYPE(value) == IS_ARRAY) {
		zend_update_property(base, Z_OBJ_P(exception), ZEND_STRL("details"), &value);
	}
	zval_ptr_dtor(&value);
}
