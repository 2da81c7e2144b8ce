/* Key-value requests, shared by the coatcheck_kv_* and ephpm_kv_* functions. */

#ifndef COATCHECK_KV_H
#define COATCHECK_KV_H

#include "client.h"

#define COAT_MAX_TTL_S 1e12

typedef struct {
	coat_batch batch;
	coat_error err;
	coat_buffer *params;
} coat_kv_request;

/* Begins a request. `key` and `bucket` may be NULL. No PHP code may run until the request has been
 * sent, because it could overwrite the connection's output buffer. */
void coat_kv_begin(coat_kv_request *request, const char *method, const zend_string *key, const zend_string *bucket);

/* Adds the parameters of kv.wait to the request. Throws if they are invalid, reporting them as
 * arguments #2 and #3 of the calling PHP function. */
zend_result coat_kv_put_wait(coat_kv_request *request, zend_long last_version, zend_long timeout_ms);

/* Rounds a kv.ttl result up to whole seconds, preserving -1 and -2. */
void coat_kv_ttl_to_seconds(zval *ttl);

#endif
