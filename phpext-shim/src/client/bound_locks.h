/*
 * Tracks the bound locks without a lease that PHP code acquires through coatcheck_call().
 *
 * A restarted daemon renews all such locks of a process for as long as it holds its liveness byte.
 * A lock whose release the daemon missed would therefore never expire. To prevent that, the byte is
 * unlocked with the last lock, and a failed release is sent again ahead of the next batch.
 */

#ifndef COATCHECK_BOUND_LOCKS_H
#define COATCHECK_BOUND_LOCKS_H

#include "src/client/connection.h"

/* Returns the kind of lock (see liveness.h) that a raw request may acquire, or 0. */
unsigned coat_classify_lock_request(const zend_string *method, const HashTable *params, bool is_pipelined);

/* Records the outcome of a request of the kind COAT_TRACKED_LOCKS. */
void coat_track_acquisition(coat_connection *conn, const HashTable *params, const coat_error *err);

/* Records the outcome of lock.release. */
void coat_track_release(coat_connection *conn, const HashTable *params, const coat_error *err);

/* Queues releases for the locks that end with one request of a long-running worker. They may predate
 * the connection, in which case server.end_request does not cover them. */
void coat_give_up_request_locks(coat_connection *conn);

#endif
