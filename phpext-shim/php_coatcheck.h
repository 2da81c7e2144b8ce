#ifndef PHP_COATCHECK_H
#define PHP_COATCHECK_H

#include "php.h"
#include "session.h"

/* Written by tools/packaging/version.sh. */
#define PHP_COATCHECK_VERSION "0.1.0"

extern zend_module_entry coatcheck_module_entry;
#define phpext_coatcheck_ptr &coatcheck_module_entry

/* `connections`, `settings` and `near_cache_hits` persist across requests; the rest is reset at
 * request shutdown. */
ZEND_BEGIN_MODULE_GLOBALS(coatcheck)
	coat_connection *connections;     /* linked list, newest first */
	coat_session *session;            /* the session between open and close, or NULL */
	char session_error[32];           /* see coatcheck_session_last_error(); empty if none */
	char created_id[COAT_ID_MAX + 1]; /* the last session that this request created */
	bool has_read_session;            /* this request has read a session that it did not create */
	coat_settings settings;           /* from INI directives */
	zend_long near_cache_hits;
ZEND_END_MODULE_GLOBALS(coatcheck)

ZEND_EXTERN_MODULE_GLOBALS(coatcheck)
#define COAT_G(v) ZEND_MODULE_GLOBALS_ACCESSOR(coatcheck, v)

#if defined(ZTS) && defined(COMPILE_DL_COATCHECK)
ZEND_TSRMLS_CACHE_EXTERN()
#endif

/* Z_PARAM_STR and Z_PARAM_BOOL without coercion, so that a misplaced TTL or increment is a
 * TypeError rather than a bucket name or a flag. */
#define COAT_PARAM_STRICT_STR(dest)                \
	Z_PARAM_PROLOGUE(0, 0);                        \
	if (UNEXPECTED(Z_TYPE_P(_arg) != IS_STRING)) { \
		_expected_type = Z_EXPECTED_STRING;        \
		_error_code = ZPP_ERROR_WRONG_ARG;         \
		break;                                     \
	}                                              \
	dest = Z_STR_P(_arg);

#define COAT_PARAM_STRICT_BOOL(dest)                                           \
	Z_PARAM_PROLOGUE(0, 0);                                                    \
	if (UNEXPECTED(Z_TYPE_P(_arg) != IS_TRUE && Z_TYPE_P(_arg) != IS_FALSE)) { \
		_expected_type = Z_EXPECTED_BOOL;                                      \
		_error_code = ZPP_ERROR_WRONG_ARG;                                     \
		break;                                                                 \
	}                                                                          \
	dest = Z_TYPE_P(_arg) == IS_TRUE;

/* Accepts only int and float, so that symfony/lock's acquire(true) is not a one-second wait. */
#define COAT_PARAM_STRICT_DOUBLE(dest)                                          \
	Z_PARAM_PROLOGUE(0, 0);                                                     \
	if (UNEXPECTED(Z_TYPE_P(_arg) != IS_DOUBLE && Z_TYPE_P(_arg) != IS_LONG)) { \
		_expected_type = Z_EXPECTED_DOUBLE;                                     \
		_error_code = ZPP_ERROR_WRONG_ARG;                                      \
		break;                                                                  \
	}                                                                           \
	dest = zval_get_double(_arg);

/* Registers each ephpm_kv_* function that no other extension provides. */
zend_result coat_register_ephpm_functions(void);

/* If the Composer package is the active session handler, forwards the current call to
 * ActiveHandler::<method>() and returns true. Only the package knows its socket and prefix. */
bool coat_forward_to_package(INTERNAL_FUNCTION_PARAMETERS, const char *method);

void coat_lock_init_handlers(zend_class_entry *lock_ce);

/* Throws an exception after running the handlers of signals that arrived during a wait, which pcntl
 * would discard with an exception pending. Takes ownership of the reference. */
void coat_throw_object(zval *exception);

void coat_throw(const coat_batch *batch);

/* Upper bound for blocking requests. */
#define COAT_MAX_WAIT_MS (24 * 3600 * 1000)

#endif
