/*
 * Tracks the bound locks that PHP code acquires through coatcheck_call() and coatcheck_pipeline().
 *
 * A restarted daemon renews all such locks of a process for as long as it holds its liveness byte.
 * A lock whose release the daemon missed would therefore never expire. To prevent that, the byte is
 * unlocked with the last lock, and a failed release is sent again ahead of the next batch.
 */

#ifndef COATCHECK_BOUND_LOCKS_H
#define COATCHECK_BOUND_LOCKS_H

#include "src/client/connection.h"

/* Returns the kind of lock (see liveness.h) that a raw request may acquire, or 0. */
unsigned coat_classify_lock_request(const zend_string *method, const HashTable *params);

/* Records the lock that a raw request acquired or gave up. `result` is NULL if the request failed,
 * and `err` then says why. */
void coat_track_request(coat_connection *conn, const zend_string *method, const HashTable *params, const zval *result,
	const coat_error *err);

/* Unlocks the liveness byte if no lock remains. Call this after tracking a batch's requests. */
void coat_release_liveness_if_unused(coat_connection *conn);

/* Queues the release of the session handler's lock. */
void coat_give_up_session_lock(
	coat_connection *conn, const char *id, const char *prefix, size_t prefix_length, const char *token);

/* Queues releases for the locks that end with one request of a long-running worker. They may predate
 * the connection, in which case server.end_request does not cover them. */
void coat_give_up_request_locks(coat_connection *conn);

#endif
