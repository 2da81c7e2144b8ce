#include "src/session/label.h"
#include "src/settings.h"
#include "ext/session/php_session.h"

/* Copies the first key of a path into `key`, without its escapes. Returns the rest of the path, or
 * NULL if that key was the last. */
static const char *coat_split_key_path(const char *path, char *key)
{
	for (; *path != '\0' && *path != '.'; path++) {
		if (path[0] == '\\' && path[1] != '\0') {
			path++;
		}
		*key++ = *path;
	}
	*key = '\0';
	return *path == '.' ? path + 1 : NULL;
}

/* Finds a property of any visibility. */
static zval *coat_find_property(zend_object *object, const char *name)
{
	zend_string *mangled_name;
	zval *value;

	ZEND_HASH_FOREACH_STR_KEY_VAL_IND(zend_std_get_properties(object), mangled_name, value)
	{
		if (mangled_name && strcmp(zend_get_unmangled_property_name(mangled_name), name) == 0) {
			return value;
		}
	}
	ZEND_HASH_FOREACH_END();
	return NULL;
}

static zval *coat_find_child(zval *parent, const char *key)
{
	ZVAL_DEREF(parent);
	if (Z_TYPE_P(parent) == IS_ARRAY) {
		return zend_symtable_str_find(Z_ARRVAL_P(parent), key, strlen(key));
	}
	return Z_TYPE_P(parent) == IS_OBJECT ? coat_find_property(Z_OBJ_P(parent), key) : NULL;
}

zend_string *coat_read_label(const char *key_path)
{
	char key[COAT_LABEL_KEY_MAX + 1];
	zval *value = &PS(http_session_vars);

	while (key_path && value) {
		key_path = coat_split_key_path(key_path, key);
		value = coat_find_child(value, key);
	}
	if (!value) {
		return ZSTR_EMPTY_ALLOC();
	}
	ZVAL_DEREF(value);
	if ((Z_TYPE_P(value) == IS_STRING || Z_TYPE_P(value) == IS_LONG) && zend_is_true(value)) {
		return zval_get_string(value);
	}
	return ZSTR_EMPTY_ALLOC();
}
