/*
 * Settings come from the coatcheck.* INI directives. For sessions, session.save_path can override
 * them with a socket path or a unix:///path?name=value URL, or select a namespace with a directory
 * (see save_path.h).
 */

#ifndef COATCHECK_SETTINGS_H
#define COATCHECK_SETTINGS_H

#include "php.h"
#include "src/platform.h"

/* What happens after the warning when the wait for a session lock times out. */
typedef enum {
	COAT_POLICY_UNLOCKED, /* continue; the write fails on conflict */
	COAT_POLICY_FAIL,     /* session_start() returns false */
	COAT_POLICY_READONLY, /* continue; changes are discarded */
} coat_lock_failure;

/* Which requests lock their session. */
typedef enum {
	COAT_LOCKING_OFF,     /* none; last write wins */
	COAT_LOCKING_ON,      /* all */
	COAT_LOCKING_WRITERS, /* all but session_start(['read_and_close' => true]) */
	COAT_LOCKING_MERGE,   /* none; concurrent writes conflict, except for merge_keys */
} coat_locking;

#define COAT_PREFIX_MAX 255
#define COAT_MERGE_KEYS_MAX 1024
#define COAT_LABEL_KEY_MAX 255

#define COAT_VALID_SOCKETS "the absolute path of a Unix socket, at most " ZEND_TOSTR(COAT_SOCKET_MAX) " bytes"
#define COAT_VALID_PREFIXES "at most " ZEND_TOSTR(COAT_PREFIX_MAX) " bytes"

typedef struct {
	char socket[COAT_SOCKET_MAX + 1];              /* empty if coatcheck.socket is invalid */
	char prefix[MAXPATHLEN + 2 + COAT_PREFIX_MAX]; /* at most DIRECTORY//PREFIX; not terminated */
	size_t prefix_length;
	bool is_prefix_invalid;
	char merge_keys[COAT_MERGE_KEYS_MAX + 1];
	char label_key[COAT_LABEL_KEY_MAX + 1];
	zend_long connect_timeout_ms;
	zend_long timeout_ms;
	zend_long lock_lease_ms; /* 0 selects the daemon's lock.lease */
	zend_long lock_wait_ms;
	zend_long lock_failure;    /* a coat_lock_failure */
	zend_long session_locking; /* a coat_locking */
	bool is_trial;             /* see session/trial.h */
} coat_settings;

/* Parses and applies a setting. Returns NULL on success, "" if the name is unknown, and
 * otherwise a description of the valid values. */
const char *coat_setting_set(coat_settings *settings, const char *name, const char *value, size_t length);

/* Returns the INI value, which is also the `policy` parameter of session.open. */
const char *coat_lock_failure_name(zend_long failure);

/* Writes that a directive has an invalid value. `expected` is a result of coat_setting_set(). */
void coat_format_ini_error(const char *directive, const char *value, const char *expected, char *message, size_t size);

/* Writes why the current value of coatcheck.socket or coatcheck.prefix is invalid. */
void coat_describe_invalid_setting(const char *directive, char *message, size_t size);

/* Applies save_path on top of the INI settings. On failure, returns false and fills `error`. */
bool coat_settings_load(coat_settings *settings, const char *save_path, char *error, size_t error_size);

#endif
