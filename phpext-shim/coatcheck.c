/*
 * Module lifecycle, INI directives and class registration. The rest is in src/:
 *
 *     client/   the connection and the protocol
 *     session/  the session save handlers, built on client/
 *     cache/    near cache reads and the key-value functions, built on client/
 *     call.c    coatcheck_call(), coatcheck_pipeline() and coatcheck_end_request()
 *
 * MINIT must not connect, because it runs in the php-fpm master. Request cleanup runs in
 * post_deactivate, because our RSHUTDOWN would precede the session module's final write. Errors can
 * no longer be raised at that point.
 */

#ifdef HAVE_CONFIG_H
#include "config.h"
#endif

#include "php_coatcheck.h"
#include "php_coatcheck_compat.h"
#include "coatcheck_arginfo.h"
#include "src/ini.h"
#include "src/log_limit.h"
#include "src/session/migration.h"
#include "src/session/session.h"
#include "ext/spl/spl_exceptions.h"
#include "ext/standard/info.h"
#include "zend_exceptions.h"

ZEND_DECLARE_MODULE_GLOBALS(coatcheck)

zend_class_entry *coat_exception_ces[COAT_ERROR_KIND_COUNT];

#define COAT_INI(name, default_value)                                                                  \
	STD_PHP_INI_ENTRY("coatcheck." name, default_value, PHP_INI_ALL, coat_on_update_setting, settings, \
		zend_coatcheck_globals, coatcheck_globals)

PHP_INI_BEGIN()
	COAT_INI("socket", "/run/coatcheck/coatcheck.sock")
	COAT_INI("connect_timeout_ms", "1000")
	COAT_INI("timeout_ms", "5000")
	COAT_INI("lock_lease", "")
	COAT_INI("lock_wait", "30")
	COAT_INI("lock_failure", "unlocked")
	COAT_INI("prefix", "")
	COAT_INI("session_locking", "On")
	COAT_INI("merge_keys", "")
	COAT_INI("label_key", "")
	/* Checked by session_start(). PHP would ignore a value that is rejected here, and keep another stage. */
	PHP_INI_ENTRY("coatcheck.migration_handler", "", PHP_INI_ALL, NULL)
	PHP_INI_ENTRY("coatcheck.migration_stage", "", PHP_INI_ALL, NULL)
PHP_INI_END()

static PHP_GINIT_FUNCTION(coatcheck)
{
#if defined(ZTS) && defined(COMPILE_DL_COATCHECK)
	ZEND_TSRMLS_CACHE_UPDATE();
#endif
	memset(coatcheck_globals, 0, sizeof(*coatcheck_globals));
}

static PHP_GSHUTDOWN_FUNCTION(coatcheck)
{
	coat_connections_free(coatcheck_globals->connections);
	coatcheck_globals->connections = NULL;
	coat_ini_errors_free(coatcheck_globals->ini_errors);
	coatcheck_globals->ini_errors = NULL;
}

static void coat_register_classes(void)
{
	zend_class_entry *exception_interface = register_class_Coatcheck_ExceptionInterface(zend_ce_throwable);
	zend_class_entry *base = register_class_Coatcheck_Exception(spl_ce_RuntimeException, exception_interface);

	coat_exception_ces[COAT_ERROR_INTERNAL] = base;
	coat_exception_ces[COAT_ERROR_CONNECTION] = register_class_Coatcheck_ConnectionException(base);
	coat_exception_ces[COAT_ERROR_TIMEOUT] = register_class_Coatcheck_TimeoutException(base);
	coat_exception_ces[COAT_ERROR_BUSY] = register_class_Coatcheck_BusyException(base);
	coat_exception_ces[COAT_ERROR_REFUSED] = register_class_Coatcheck_RefusedException(base);
	coat_exception_ces[COAT_ERROR_UNREACHABLE] = register_class_Coatcheck_OutcomeUnknownException(base);
	coat_exception_ces[COAT_ERROR_TOO_LARGE] = register_class_Coatcheck_TooLargeException(base);
	coat_exception_ces[COAT_ERROR_PROTOCOL] = register_class_Coatcheck_ProtocolException(base);
	coat_exception_ces[COAT_ERROR_UNAVAILABLE] = register_class_Coatcheck_UnavailableException(base);
}

static PHP_MINIT_FUNCTION(coatcheck)
{
	REGISTER_INI_ENTRIES();
	coat_check_ini_names();
	coat_register_classes();
	if (!coat_install_fork_handler() || coat_register_ephpm_functions() == FAILURE) {
		return FAILURE;
	}
	coat_install_decoding_guard();
	if (php_session_register_module(&coat_session_module) == FAILURE) {
		return FAILURE;
	}
	return coat_migration_startup();
}

static PHP_MSHUTDOWN_FUNCTION(coatcheck)
{
	coat_disable_fork_handler();
	UNREGISTER_INI_ENTRIES();
	return SUCCESS;
}

static PHP_RINIT_FUNCTION(coatcheck)
{
#if defined(ZTS) && defined(COMPILE_DL_COATCHECK)
	ZEND_TSRMLS_CACHE_UPDATE();
#endif
	coat_log_ini_errors();
	return SUCCESS;
}

static ZEND_MODULE_POST_ZEND_DEACTIVATE_D(coatcheck)
{
	coat_migration_cleanup();
	coat_session_cleanup();
	coat_reset_log_limits();
	for (coat_connection *conn = COAT_G(connections); conn; conn = conn->next) {
		coat_end_request(conn);
	}
	return SUCCESS;
}

static PHP_MINFO_FUNCTION(coatcheck)
{
	const char *socket = COAT_G(settings).socket;
	const coat_connection *conn = coat_connection_get(socket);
	char since[32], state[256] = "not connected (connects on first use)";
	struct tm local;

	if (conn->fd >= 0 && conn->pid == coat_pid) {
		strftime(since, sizeof(since), "%Y-%m-%d %H:%M:%S", php_localtime_r(&conn->connected_at, &local));
		snprintf(state, sizeof(state), "connected since %s, pid %d, daemon %s, frame limit %u bytes", since,
			(int)conn->pid, conn->server_version[0] ? conn->server_version : "(version unknown)", conn->max_frame);
	}
	php_info_print_table_start();
	php_info_print_table_row(2, "coatcheck support", "enabled");
	php_info_print_table_row(2, "Version", PHP_COATCHECK_VERSION);
	php_info_print_table_row(2, "Session save handlers", "coatcheck, coatcheck_migration");
	php_info_print_table_row(2, "Socket", socket);
	php_info_print_table_row(2, "Connection", state);
	php_info_print_table_end();
	DISPLAY_INI_ENTRIES();
}

static const zend_module_dep coatcheck_deps[] = {ZEND_MOD_REQUIRED("session") ZEND_MOD_OPTIONAL("ephpm") ZEND_MOD_END};

zend_module_entry coatcheck_module_entry = {
	STANDARD_MODULE_HEADER_EX,
	NULL,
	coatcheck_deps,
	"coatcheck",
	ext_functions,
	PHP_MINIT(coatcheck),
	PHP_MSHUTDOWN(coatcheck),
	PHP_RINIT(coatcheck),
	NULL,
	PHP_MINFO(coatcheck),
	PHP_COATCHECK_VERSION,
	PHP_MODULE_GLOBALS(coatcheck),
	PHP_GINIT(coatcheck),
	PHP_GSHUTDOWN(coatcheck),
	ZEND_MODULE_POST_ZEND_DEACTIVATE_N(coatcheck),
	STANDARD_MODULE_PROPERTIES_EX,
};

#ifdef COMPILE_DL_COATCHECK
#ifdef ZTS
ZEND_TSRMLS_CACHE_DEFINE()
#endif
ZEND_GET_MODULE(coatcheck)
#endif
