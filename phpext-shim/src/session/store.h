/* Calls a save handler as PHP's session module does, on behalf of a migration. */

#ifndef COATCHECK_STORE_H
#define COATCHECK_STORE_H

#include "src/session/session.h"
#include "php_coatcheck_compat.h"

typedef struct {
	const ps_module *module;
	void *mod_data;
	bool is_open;
	/* The result of the latest read: empty for a missing session, NULL if it failed or was skipped. */
	zend_string *data;
} coat_store;

typedef enum {
	COAT_STORE_OPEN,
	COAT_STORE_CLOSE,
	COAT_STORE_READ,
	COAT_STORE_WRITE,
	COAT_STORE_TOUCH,
	COAT_STORE_DESTROY,
	COAT_STORE_GC,
} coat_store_action;

typedef struct {
	coat_store_action action;
	coat_open_argument save_path;
	coat_open_argument session_name;
	zend_string *id;
	zend_string *data; /* the argument of a write or touch, or the result of a read */
	zend_long maxlifetime;
	zend_long deleted_count; /* the result of garbage collection */
} coat_store_call;

/* Must run during MINIT. */
void coat_store_startup(void);

/* Returns whether the handler succeeded. Its warnings and exceptions reach the application. */
bool coat_store_execute(coat_store *store, coat_store_call *call);

/* Like coat_store_execute(), but hides warnings and exceptions from the page, its error handler and
 * error_get_last(). Sets `*cause` to the last of their messages, which the caller must release, or
 * to NULL. */
bool coat_store_execute_quietly(coat_store *store, coat_store_call *call, zend_string **cause);

/* Releases `*target` and takes ownership of `value`. Either may be NULL. */
void coat_replace_string(zend_string **target, zend_string *value);

#endif
