/*
 * Session handles. A handle identifies a session in warnings, logs and listings without revealing
 * any part of its ID. The daemon and the Composer client compute the same value.
 */

#ifndef COATCHECK_HANDLE_H
#define COATCHECK_HANDLE_H

#include <stddef.h>

#define COAT_HANDLE_LENGTH 16

typedef struct {
	char text[COAT_HANDLE_LENGTH + 1]; /* hexadecimal, NUL-terminated */
} coat_handle;

/* Returns the handle of a session ID. Does not allocate, so it is safe during shutdown. */
coat_handle coat_handle_of(const char *id, size_t length);

#endif
