/*
 * Limits the messages that one request can repeat. Without error_log, they share nginx's buffer of
 * 4 KiB with the response headers, and cause a 502 if they fill it.
 */

#ifndef COATCHECK_LOG_LIMIT_H
#define COATCHECK_LOG_LIMIT_H

#include <stdbool.h>

typedef enum {
	COAT_LOG_SECONDARY_FAILURE,
	COAT_LOG_MISSING_SESSION,
	COAT_LOG_LOCK_TIMEOUT,
	COAT_LOG_EPHPM_FAILURE,
	COAT_LOG_KIND_COUNT,
} coat_log_kind;

/* Returns true for a request's first message of this kind, and then once in ten seconds. */
bool coat_claim_log_line(coat_log_kind kind);

/* Must be called between requests. */
void coat_reset_log_limits(void);

#endif
