/*
 * Sends a kv.mget or kv.mset. One that exceeds the daemon's limit on keys, or on the size of a request
 * or response, is split into several, and is then not atomic.
 */

#ifndef COATCHECK_MULTI_KEY_H
#define COATCHECK_MULTI_KEY_H

#include "src/client/client.h"

typedef struct {
	coat_connection *conn;
	const zend_string *bucket; /* may be NULL */
	zval *keys;                /* a list of strings */
	zval *values;              /* one for each key in a write, and NULL in a read */
	zend_long ttl_ms;          /* of a write */
} coat_multi_key_call;

/* A read sets `result` to the list of values, and a write to true. After a failure, which `batch` and
 * `err` describe, `result` is null. A write continues past a value that is too large or refused. */
zend_result coat_multi_key_send(const coat_multi_key_call *call, coat_batch *batch, coat_error *err, zval *result);

#endif
