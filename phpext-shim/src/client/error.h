/*
 * Errors are passed up as coat_error values. The session handler reports them as warnings, and the
 * functions as exceptions.
 */

#ifndef COATCHECK_ERROR_H
#define COATCHECK_ERROR_H

#include "src/client/message.h"

typedef enum {
	COAT_ERROR_NONE,
	COAT_ERROR_INTERNAL, /* also used for unrecognized error codes */
	COAT_ERROR_CONNECTION,
	COAT_ERROR_TIMEOUT,
	COAT_ERROR_BUSY,
	COAT_ERROR_REFUSED,
	COAT_ERROR_UNREACHABLE,
	COAT_ERROR_TOO_LARGE,
	COAT_ERROR_PROTOCOL,
	COAT_ERROR_UNAVAILABLE,
	COAT_ERROR_KIND_COUNT,
} coat_error_kind;

typedef struct {
	coat_error_kind kind;
	char reason[32]; /* details.reason from the daemon, or empty */
	char message[640];
	bool outcome_unknown; /* the request may have been executed */
	coat_cursor details;  /* a map; valid until the connection's next batch */
} coat_error;

/* Resets err and formats its message. */
void coat_error_set(coat_error *err, coat_error_kind kind, const char *format, ...) ZEND_ATTRIBUTE_FORMAT(printf, 3, 4);

/* Decodes the [code, message, details] of an error response. */
void coat_error_decode(coat_error *err, const char *method, coat_cursor error);

extern zend_class_entry *coat_exception_ces[COAT_ERROR_KIND_COUNT];

/* Creates the exception for err without throwing it. */
void coat_exception_create(zval *exception, const coat_error *err, const char *socket);

#endif
