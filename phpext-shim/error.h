/*
 * Errors. The code that notices an error fills in a coat_error, and the caller reports it: the
 * session handler as a warning, the functions as a Coatcheck\Exception. They add the socket to the
 * message.
 */

#ifndef COATCHECK_ERROR_H
#define COATCHECK_ERROR_H

#include "message.h"

typedef enum {
	COAT_ERROR_NONE,
	COAT_ERROR_INTERNAL, /* a fault of the daemon, or an error code that is new */
	COAT_ERROR_CONNECTION,
	COAT_ERROR_TIMEOUT,
	COAT_ERROR_BUSY,
	COAT_ERROR_REFUSED,
	COAT_ERROR_UNREACHABLE,
	COAT_ERROR_TOO_LARGE,
	COAT_ERROR_PROTOCOL,
	COAT_ERROR_UNAVAILABLE,
	COAT_ERROR_KINDS, /* their number */
} coat_error_kind;

typedef struct {
	coat_error_kind kind;
	char reason[32];      /* details.reason from the daemon, or empty */
	char message[640];    /* for the reader */
	bool outcome_unknown; /* the request was sent but not answered: it may have been carried out */
	coat_cursor details;  /* a map. Valid until the next request over the connection */
} coat_error;

/* Sets err from a printf format. Earlier content is overwritten. */
void coat_error_set(coat_error *err, coat_error_kind kind, const char *format, ...) ZEND_ATTRIBUTE_FORMAT(printf, 3, 4);

/* Sets err from the error in an answer, which is [code, message, details]. */
void coat_error_from_daemon(coat_error *err, const char *method, coat_cursor error);

extern zend_class_entry *coat_exception_ces[COAT_ERROR_KINDS];
extern zend_class_entry *coat_lock_timeout_ce;
extern zend_class_entry *coat_lock_lost_ce;

/* Creates the exception for err. Its message names `socket`. */
void coat_exception_create(zval *exception, const coat_error *err, const char *socket);

#endif
