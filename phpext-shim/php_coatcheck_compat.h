/* Compatibility shims for the supported PHP versions. */

#ifndef PHP_COATCHECK_COMPAT_H
#define PHP_COATCHECK_COMPAT_H

#include "php.h"
#include "php_ini.h"

#if PHP_VERSION_ID < 80100
#error "coatcheck needs PHP 8.1 or newer"
#endif

#if PHP_VERSION_ID < 80200
#include "ext/standard/php_random.h"
#define COAT_TIMED_OUT() (EG(timed_out))
#define COAT_INTERRUPT_PENDING() (EG(vm_interrupt))
#else
#include "ext/random/php_random.h"
#define COAT_TIMED_OUT() zend_atomic_bool_load_ex(&EG(timed_out))
#define COAT_INTERRUPT_PENDING() zend_atomic_bool_load_ex(&EG(vm_interrupt))
#endif

#ifndef ZEND_INI_GET_ADDR
#ifdef ZTS
#define ZEND_INI_GET_ADDR() ((char *)ts_resource(*((int *)mh_arg2)) + (size_t)mh_arg1)
#else
#define ZEND_INI_GET_ADDR() ((char *)mh_arg2 + (size_t)mh_arg1)
#endif
#endif

/* Since 8.4.27, PHP defers an out-of-memory error until the decoder returns. The runtime version
 * is checked because a binary older than the headers may lack the flag. */
#ifdef ZEND_HAS_OOM
#define COAT_OUT_OF_MEMORY() \
	(Z_LVAL_P(zend_get_constant_str(ZEND_STRL("PHP_VERSION_ID"))) >= PHP_VERSION_ID && ZEND_HAS_OOM())
#else
#define COAT_OUT_OF_MEMORY() false
#endif

/* Returns the value of a setting, or "" if it has none. */
#define COAT_INI_STRING(name) zend_ini_string(ZEND_STRL(name), false)

#if PHP_VERSION_ID < 80600
#include "ext/hash/php_hash.h"
#define zend_bin2hex php_hash_bin2hex
#define COAT_SAVE_PATH(save_path) (save_path)
typedef const char *coat_open_argument;
#else
#define COAT_SAVE_PATH(save_path) ((save_path) ? ZSTR_VAL(save_path) : NULL)
typedef zend_string *coat_open_argument;
#endif

#endif
