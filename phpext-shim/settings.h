/*
 * The settings: coatcheck.* in php.ini, and for a session also in session.save_path. That is the
 * path of a socket, or a URL unix:///path?name=value&... with settings that replace those of
 * php.ini. Without a path, coatcheck.socket is used. A directory, as for the files handler, selects
 * the session namespace: see save_path.h.
 */

#ifndef COATCHECK_SETTINGS_H
#define COATCHECK_SETTINGS_H

#include "php.h"

/* What a session does if it does not get its lock in time. */
typedef enum {
	COAT_UNLOCKED, /* warn, continue with the data, write only if the session is unchanged */
	COAT_FAIL,     /* warn, session_start() returns false */
	COAT_READONLY, /* warn, continue with the data, do not write */
} coat_lock_failure;

/* Which requests lock their session. */
typedef enum {
	COAT_LOCKING_OFF,     /* none. The last to write wins */
	COAT_LOCKING_ON,      /* all */
	COAT_LOCKING_WRITERS, /* all but session_start(['read_and_close' => true]) */
	COAT_LOCKING_MERGE,   /* none. Concurrent writes conflict, except for merge_keys */
} coat_locking;

#define COAT_SOCKET_MAX 107 /* length of sun_path without the terminator */
#define COAT_PREFIX_MAX 255
#define COAT_MERGE_KEYS_MAX 1024

typedef struct {
	char socket[COAT_SOCKET_MAX + 1];
	char prefix[MAXPATHLEN + 2 + COAT_PREFIX_MAX]; /* at most DIRECTORY//PREFIX; not terminated */
	size_t prefix_length;
	char merge_keys[COAT_MERGE_KEYS_MAX + 1];
	zend_long connect_timeout_ms;
	zend_long timeout_ms;
	zend_long lock_lease_ms;
	zend_long lock_wait_ms;
	zend_long lock_failure;    /* a coat_lock_failure */
	zend_long session_locking; /* a coat_locking */
} coat_settings;

/* Sets a setting by its name. If the value is not valid, the setting keeps its old value, and the
 * function returns what is allowed. Otherwise it returns NULL. */
const char *coat_setting_set(coat_settings *settings, const char *name, const char *value, size_t length);

/* Returns the name that the ini setting uses. session.open uses the same name for its policy. */
const char *coat_lock_failure_name(zend_long failure);

/* Fills settings from the ini settings and save_path. If it fails, `problem` names the wrong option
 * or value. */
bool coat_settings_load(coat_settings *settings, const char *save_path, char *problem, size_t problem_size);

#endif
