/*
 * Suppresses the session cookie of a request whose session was invalidated by a concurrent login.
 *
 * Such a request reads an empty session. A wrapping handler, such as Symfony's
 * StrictSessionHandler, treats that as an unknown ID and makes PHP generate a new one. Sending the
 * new ID would overwrite the login's cookie and log the user out.
 *
 * Starting another session, regenerating the ID or destroying the session turns the filter off.
 */

#include "php_coatcheck.h"
#include "SAPI.h"

static int (*coat_next_send_headers)(sapi_headers_struct *headers);

static int coat_header_has_prefix(void *header, void *prefix)
{
	return strncmp(((sapi_header_struct *)header)->header, prefix, strlen(prefix)) == 0;
}

static void coat_remove_session_cookies(zend_llist *headers)
{
	char *prefix;
	size_t count;

	spprintf(&prefix, 0, "Set-Cookie: %s=", zend_ini_string(ZEND_STRL("session.name"), 0));
	do {
		count = zend_llist_count(headers);
		zend_llist_del_element(headers, prefix, coat_header_has_prefix);
	} while (zend_llist_count(headers) < count);
	efree(prefix);
}

static int coat_send_headers(sapi_headers_struct *headers)
{
	if (COAT_G(ended_id)[0] && PS(id) && strcmp(ZSTR_VAL(PS(id)), COAT_G(ended_id)) != 0) {
		coat_remove_session_cookies(&headers->headers);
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
