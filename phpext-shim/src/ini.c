#include "src/ini.h"
#include "php_coatcheck.h"
#include "php_coatcheck_compat.h"
#include "php_ini.h"

#define COAT_INI_PREFIX "coatcheck."

/* The latest error for a directive. The list outlives requests. */
struct coat_ini_error {
	coat_ini_error *next;
	char directive[64];
	char message[320];
	bool is_logged;
	bool affects_pool; /* false if it is from .user.ini or ini_set(), or was overridden */
};

static coat_ini_error *coat_find_ini_error(const char *directive)
{
	coat_ini_error *error = COAT_G(ini_errors);

	while (error && strcmp(error->directive, directive) != 0) {
		error = error->next;
	}
	return error;
}

static void coat_record_ini_error(const char *directive, const char *message, bool affects_pool)
{
	coat_ini_error *error = coat_find_ini_error(directive);

	if (!error) {
		error = pecalloc(1, sizeof(*error), 1);
		strlcpy(error->directive, directive, sizeof(error->directive));
		error->next = COAT_G(ini_errors);
		COAT_G(ini_errors) = error;
	}
	if (affects_pool || !error->affects_pool) {
		strlcpy(error->message, message, sizeof(error->message));
		error->affects_pool = affects_pool;
	}
}

/* Makes every use of socket or prefix fail. Returns false for any other setting. */
static bool coat_invalidate_setting(coat_settings *settings, const char *name)
{
	if (strcmp(name, "socket") == 0) {
		settings->socket[0] = '\0';
		return true;
	}
	if (strcmp(name, "prefix") == 0) {
		settings->is_prefix_invalid = true;
		return true;
	}
	return false;
}

ZEND_INI_MH(coat_on_update_setting)
{
	coat_settings *settings = (coat_settings *)ZEND_INI_GET_ADDR();
	const char *directive = ZSTR_VAL(entry->name);
	const char *name = directive + strlen(COAT_INI_PREFIX);
	const char *value = new_value ? ZSTR_VAL(new_value) : "";
	size_t length = new_value ? ZSTR_LEN(new_value) : 0;
	const char *expected;
	char message[sizeof(((coat_ini_error *)NULL)->message)];

	if (length == 0 && strcmp(name, "session_locking") == 0) { /* an unquoted Off is parsed as "" */
		value = "off";
		length = strlen(value);
	}
	expected = coat_setting_set(settings, name, value, length);
	if (!expected) {
		coat_ini_error *overridden = stage == ZEND_INI_STAGE_ACTIVATE ? coat_find_ini_error(directive) : NULL;

		if (overridden) {
			overridden->affects_pool = false;
		}
		return SUCCESS;
	}
	coat_format_ini_error(directive, value, expected, message, sizeof(message));
	if (stage == ZEND_INI_STAGE_RUNTIME) { /* no warning, which frameworks would turn into an exception */
		coat_record_ini_error(directive, message, false);
		return FAILURE;
	}
	coat_record_ini_error(directive, message, stage != ZEND_INI_STAGE_HTACCESS);
	return coat_invalidate_setting(settings, name) ? SUCCESS : FAILURE;
}

void coat_check_ini_names(void)
{
	zend_string *name;
	char message[128];

	ZEND_HASH_FOREACH_STR_KEY(php_ini_get_configuration_hash(), name)
	{
		bool is_ours = name && strncasecmp(ZSTR_VAL(name), COAT_INI_PREFIX, strlen(COAT_INI_PREFIX)) == 0;

		if (is_ours && !zend_hash_exists(EG(ini_directives), name)) {
			snprintf(message, sizeof(message), "%.63s is not a setting", ZSTR_VAL(name));
			coat_record_ini_error(ZSTR_VAL(name), message, true);
		}
	}
	ZEND_HASH_FOREACH_END();
}

void coat_log_ini_errors(void)
{
	for (coat_ini_error *error = COAT_G(ini_errors); error; error = error->next) {
		if (!error->is_logged) {
			error->is_logged = true;
			php_log_err_with_severity(error->message, LOG_WARNING);
		}
	}
}

void coat_ini_errors_free(coat_ini_error *errors)
{
	while (errors) {
		coat_ini_error *next = errors->next;

		pefree(errors, 1);
		errors = next;
	}
}

PHP_FUNCTION(coatcheck_ini_errors)
{
	ZEND_PARSE_PARAMETERS_NONE();
	array_init(return_value);
	for (const coat_ini_error *error = COAT_G(ini_errors); error; error = error->next) {
		if (error->affects_pool) {
			add_assoc_string(return_value, error->directive, error->message);
		}
	}
}
