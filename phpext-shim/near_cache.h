/*
 * Serves kv.get and kv.mget from the daemon's shared memory (docs/internals/near-cache.md).
 *
 *     if (!coat_near_cache_read(&read, 1, result)) {
 *         ... send the request
 *         coat_near_cache_attach();
 *     }
 *
 * The mapping belongs to a connection, and so to one thread. It is dropped when the connection is
 * closed, which covers forks and restarts of the daemon.
 */

#ifndef COATCHECK_NEAR_CACHE_H
#define COATCHECK_NEAR_CACHE_H

#include "message.h"
#include "region.h"

typedef enum {
	COAT_NEAR_CACHE_UNSUPPORTED, /* no handshake has offered it */
	COAT_NEAR_CACHE_DETACHED,
	COAT_NEAR_CACHE_ATTACHING,    /* waiting for the descriptor */
	COAT_NEAR_CACHE_UNCALIBRATED, /* usable, but after a slow attach entries expire too early */
	COAT_NEAR_CACHE_ATTACHED,
} coat_near_cache_state;

typedef struct {
	coat_near_cache_state state;
	coat_region region;
	int received_fd; /* -1 unless attaching */
	int64_t next_attach_ms;
	int64_t next_report_ms;
	uint64_t unreported_hits;
} coat_near_cache;

/* A kv.get of `key`, or a kv.mget of `keys`. */
typedef struct {
	const zend_string *bucket; /* may be NULL */
	const zend_string *key;
	HashTable *keys; /* a list of strings */
} coat_cache_read;

/* Reports whether a raw request is a well-formed kv.get or kv.mget. `params` may be NULL. */
bool coat_near_cache_parse(coat_cache_read *read, const zend_string *method, const HashTable *params);

/* Sets one result per request, as the daemon at coatcheck.socket would. Unless every key is a hit,
 * returns false and leaves the results untouched. */
bool coat_near_cache_read(const coat_cache_read *reads, size_t count, zval *results);

/* Attaches the region if that is due. Call it after a read through the socket has succeeded and its
 * response was consumed. A failure only means that reads keep using the socket. */
void coat_near_cache_attach(void);

void coat_near_cache_reset(coat_near_cache *cache);

#endif
