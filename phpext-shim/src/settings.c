#include "src/settings.h"
#include "php_coatcheck.h"
#include "src/save_path.h"
#include "ext/standard/url.h"
#include "php_ini.h"
#include "zend_strtod.h"
#include <sys/stat.h>

#define COAT_MAX_DURATION_MS 86400000

typedef struct {
	const char *name;
	zend_long value;
} coat_enum_entry;

static const coat_enum_entry coat_lock_failure_policies[] = {
	{"unlocked", COAT_POLICY_UNLOCKED}, {"fail", COAT_POLICY_FAIL}, {"readonly", COAT_POLICY_READONLY}, {NULL, 0}};

/* Stricter than PHP's boolean parsing, under which a typo would silently disable locking. */
static const coat_enum_entry coat_locking_modes[] = {{"on", COAT_LOCKING_ON}, {"yes", COAT_LOCKING_ON},
	{"true", COAT_LOCKING_ON}, {"1", COAT_LOCKING_ON}, {"off", COAT_LOCKING_OFF}, {"no", COAT_LOCKING_OFF},
	{"false", COAT_LOCKING_OFF}, {"0", COAT_LOCKING_OFF}, {"writers", COAT_LOCKING_WRITERS},
	{"merge", COAT_LOCKING_MERGE}, {NULL, 0}};

const char *coat_lock_failure_name(zend_long failure)
{
	return coat_lock_failure_policies[failure].name;
}

static bool coat_parse_enum(const coat_enum_entry *entries, const char *text, size_t length, zend_long *value)
{
	for (; entries->name; entries++) {
		if (strlen(entries->name) == length && strncasecmp(entries->name, text, length) == 0) {
			*value = entries->value;
			return true;
		}
	}
	return false;
}

/* Parses a number of units into milliseconds. Fractions of a unit are allowed only for seconds. */
static bool coat_parse_duration(const char *text, size_t length, zend_long unit_ms, zend_long min_ms, zend_long *ms)
{
	zend_long integer;
	double number;
	zend_uchar type = is_numeric_string(text, length, &integer, &number, false);

	if (type == IS_LONG) {
		number = (double)integer;
	} else if (type != IS_DOUBLE || unit_ms == 1) {
		return false;
	}
	if (!(number >= 0) || number * unit_ms > COAT_MAX_DURATION_MS || number * unit_ms + 0.5 < min_ms) {
		return false;
	}
	*ms = (zend_long)(number * unit_ms + 0.5);
	return true;
}

static bool coat_copy_text(const char *text, size_t length, char *target, size_t size)
{
	if (length >= size || memchr(text, '\0', length)) {
		return false;
	}
	memcpy(target, text, length);
	target[length] = '\0';
	return true;
}

static bool coat_parse_socket(const char *text, size_t length, char *socket)
{
	if (length >= 7 && strncasecmp(text, "unix://", 7) == 0) {
		text += 7;
		length -= 7;
	}
	return length > 0 && text[0] == '/' && coat_copy_text(text, length, socket, COAT_SOCKET_MAX + 1);
}

/* PHP's INI parser passes a trailing "# note" on as a part of the value. */
static bool coat_has_comment(const char *text, size_t length)
{
	for (size_t i = 0; i < length; i++) {
		if (text[i] == '#' && (i == 0 || text[i - 1] == ' ' || text[i - 1] == '\t')) {
			return true;
		}
	}
	return false;
}

const char *coat_setting_set(coat_settings *settings, const char *name, const char *value, size_t length)
{
	if (strcmp(name, "socket") == 0) {
		return coat_parse_socket(value, length, settings->socket) ? NULL : COAT_VALID_SOCKETS;
	}
	if ((strcmp(name, "merge_keys") == 0 || strcmp(name, "label_key") == 0) && coat_has_comment(value, length)) {
		return "only keys: \"#\" starts no comment, so use \";\", or \"\\#\" in a key";
	}
	if (strcmp(name, "merge_keys") == 0) {
		return coat_copy_text(value, length, settings->merge_keys, sizeof(settings->merge_keys))
		           ? NULL
		           : "comma-separated key paths, at most 1024 bytes";
	}
	if (strcmp(name, "label_key") == 0) {
		return coat_copy_text(value, length, settings->label_key, sizeof(settings->label_key))
		           ? NULL
		           : "a key path of at most 255 bytes";
	}
	if (strcmp(name, "prefix") == 0) {
		if (length > COAT_PREFIX_MAX) {
			return COAT_VALID_PREFIXES;
		}
		memcpy(settings->prefix, value, length);
		settings->prefix_length = length;
		settings->is_prefix_invalid = false;
		return NULL;
	}
	if (strcmp(name, "lock_wait") == 0) {
		return coat_parse_duration(value, length, 1000, 0, &settings->lock_wait_ms) ? NULL : "0 to 86400 seconds";
	}
	if (strcmp(name, "lock_lease") == 0) {
		if (length == 0) {
			settings->lock_lease_ms = 0;
			return NULL;
		}
		return coat_parse_duration(value, length, 1000, 1, &settings->lock_lease_ms) ? NULL : "0.001 to 86400 seconds";
	}
	if (strcmp(name, "timeout_ms") == 0) {
		return coat_parse_duration(value, length, 1, 1, &settings->timeout_ms) ? NULL : "an integer from 1 to 86400000";
	}
	if (strcmp(name, "connect_timeout_ms") == 0) {
		return coat_parse_duration(value, length, 1, 1, &settings->connect_timeout_ms)
		           ? NULL
		           : "an integer from 1 to 86400000";
	}
	if (strcmp(name, "lock_failure") == 0) {
		return coat_parse_enum(coat_lock_failure_policies, value, length, &settings->lock_failure)
		           ? NULL
		           : "unlocked, fail or readonly";
	}
	if (strcmp(name, "session_locking") == 0) {
		return coat_parse_enum(coat_locking_modes, value, length, &settings->session_locking)
		           ? NULL
		           : "On, writers, merge or Off";
	}
	return "";
}

/* Parses one name=value pair; the value may be percent-encoded. */
static bool coat_parse_option(coat_settings *settings, const char *pair, size_t length, char *error, size_t size)
{
	char name[32], value[COAT_MERGE_KEYS_MAX * 3 + 1];
	const char *equals = memchr(pair, '=', length);
	const char *expected;
	size_t name_length = equals ? (size_t)(equals - pair) : length;
	size_t value_length = equals ? length - name_length - 1 : 0;

	snprintf(name, sizeof(name), "%.*s", (int)MIN(name_length, sizeof(name)), pair);
	if (!equals || value_length >= sizeof(value)) {
		snprintf(error, size, "option %s requires a value (name=value)", name);
		return false;
	}
	memcpy(value, equals + 1, value_length);
	value[value_length] = '\0';
	value_length = php_raw_url_decode(value, value_length);
	expected = strcmp(name, "socket") == 0 ? "" : coat_setting_set(settings, name, value, value_length);
	if (!expected) {
		return true;
	}
	if (*expected) {
		snprintf(error, size, "option %s has an invalid value \"%.60s\"; expected %s", name, value, expected);
	} else {
		snprintf(error, size,
			"unknown option %s; valid options are lock_wait, lock_lease, lock_failure, session_locking, prefix, "
			"timeout_ms, connect_timeout_ms, merge_keys, label_key",
			name);
	}
	return false;
}

static bool coat_is_socket(const char *path)
{
	struct stat info;

	return path[0] == '/' && stat(path, &info) == 0 && S_ISSOCK(info.st_mode);
}

/* Qualifies settings->prefix with the directory, unless that is the default one. */
static bool coat_apply_save_directory(coat_settings *settings, const char *save_path)
{
	char directory[MAXPATHLEN];
	size_t length;

	if (!coat_resolve_save_directory(save_path, directory)) {
		return false;
	}
	length = strlen(directory);
	if (length > 0 && settings->prefix_length > 0) {
		/* A canonical path never contains "//", so the combination is unambiguous. */
		memmove(settings->prefix + length + 2, settings->prefix, settings->prefix_length);
		memcpy(settings->prefix + length, "//", 2);
		settings->prefix_length += 2;
	}
	memcpy(settings->prefix, directory, length);
	settings->prefix_length += length;
	return true;
}

static bool coat_apply_save_path(coat_settings *settings, const char *save_path, char *error, size_t size)
{
	const char *path = save_path ? save_path : "";
	bool is_url = strncasecmp(path, "unix:", 5) == 0;
	size_t length = strcspn(path, is_url ? "?" : "");
	const char *options = path + length;
	bool is_valid;

	if (is_url) {
		is_valid = length <= strlen("unix://") || coat_parse_socket(path, length, settings->socket);
	} else if (coat_is_socket(path)) {
		is_valid = coat_parse_socket(path, length, settings->socket);
	} else {
		is_valid = coat_apply_save_directory(settings, path);
	}
	if (!is_valid) {
		/* The options of a Redis address can contain its password. */
		snprintf(error, size,
			"\"%.*s\" is neither a directory nor a socket; use an absolute path or unix:///path?option=value. "
			"If it is left over from Redis or memcached, replace it with a directory that only this site uses, "
			"which need not exist",
			(int)MIN(strcspn(path, "?"), 100), path);
		return false;
	}
	while (*options) {
		options++; /* ? or & */
		length = strcspn(options, "&");
		if (length > 0 && !coat_parse_option(settings, options, length, error, size)) {
			return false;
		}
		options += length;
	}
	return true;
}

/* Omits the options of an address, because one that is left over from Redis can contain its password. */
void coat_format_ini_error(const char *directive, const char *value, const char *expected, char *message, size_t size)
{
	snprintf(message, size, "%s = \"%.*s\" is invalid; expected %s", directive, (int)MIN(strcspn(value, "?"), 120),
		value, expected);
}

void coat_describe_invalid_setting(const char *directive, char *message, size_t size)
{
	const char *value = zend_ini_string((char *)directive, strlen(directive), 0);
	const char *expected = strcmp(directive, "coatcheck.socket") == 0 ? COAT_VALID_SOCKETS : COAT_VALID_PREFIXES;

	coat_format_ini_error(directive, value, expected, message, size);
}

bool coat_settings_load(coat_settings *settings, const char *save_path, char *error, size_t size)
{
	static const char source[] = "session.save_path: ";

	*settings = COAT_G(settings);
	if (!coat_apply_save_path(settings, save_path, error + strlen(source), size - strlen(source))) {
		memcpy(error, source, strlen(source));
		return false;
	}
	if (settings->socket[0] == '\0' || settings->is_prefix_invalid) {
		coat_describe_invalid_setting(
			settings->is_prefix_invalid ? "coatcheck.prefix" : "coatcheck.socket", error, size);
		return false;
	}
	return true;
}
