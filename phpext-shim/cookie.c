/*
 * Symfony deletes the cookie of an empty session. If the session is empty because a concurrent login
 * has replaced its ID, that would delete the login's cookie. A request that was given an ended
 * session therefore cannot delete the session cookie, unless it calls session_destroy().
 */

#include "php_coatcheck.h"
#include "SAPI.h"

static int (*coat_next_send_headers)(sapi_headers_struct *headers);

static int coat_header_has_prefix(void *header, void *prefix)
{
	return strncmp(((sapi_header_struct *)header)->header, prefix, strlen(prefix)) == 0;
}

static int coat_send_headers(sapi_headers_struct *headers)
{
	if (COAT_G(protects_cookie)) {
		char *deletion;

		spprintf(&deletion, 0, "Set-Cookie: %s=deleted;", zend_ini_string(ZEND_STRL("session.name"), 0));
		zend_llist_del_element(&headers->headers, deletion, coat_header_has_prefix);
		efree(deletion);
	}
	return coat_next_send_headers ? coat_next_send_headers(headers) : SAPI_HEADER_DO_SEND;
}

void coat_install_cookie_filter(void)
{
	coat_next_send_headers = sapi_module.send_headers;
	sapi_module.send_headers = coat_send_headers;
}

void coat_remove_cookie_filter(void)
{
	sapi_module.send_headers = coat_next_send_headers;
}
