#ifndef PHP_COATCHECK_H
#define PHP_COATCHECK_H

#include "php.h"
#include "src/settings.h"

/* Written by tools/packaging/version.sh. */
#define PHP_COATCHECK_VERSION "0.3.0"

#define COAT_ID_MAX 256

extern zend_module_entry coatcheck_module_entry;
#define phpext_coatcheck_ptr &coatcheck_module_entry

/* `connections`, `settings`, `ini_errors` and `near_cache_hits` persist across requests; the rest is
 * reset at request shutdown. */
ZEND_BEGIN_MODULE_GLOBALS(coatcheck)
	struct coat_connection *connections; /* linked list, newest first */
	struct coat_session *session;        /* the session between open and close, or NULL */
	char session_error[32];              /* see coatcheck_session_last_error(); empty if none */
	char created_id[COAT_ID_MAX + 1];    /* the last session that this request created */
	bool has_read_session;               /* this request has read a session that it did not create */
	coat_settings settings;              /* from INI directives */
	struct coat_ini_error *ini_errors;
	zend_long near_cache_hits;
ZEND_END_MODULE_GLOBALS(coatcheck)

ZEND_EXTERN_MODULE_GLOBALS(coatcheck)
#define COAT_G(v) ZEND_MODULE_GLOBALS_ACCESSOR(coatcheck, v)

#if defined(ZTS) && defined(COMPILE_DL_COATCHECK)
ZEND_TSRMLS_CACHE_EXTERN()
#endif

/* Registers each ephpm_kv_* function that no other extension provides. */
zend_result coat_register_ephpm_functions(void);

#endif
