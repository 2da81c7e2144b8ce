/*
 * Requests and answers: ids, hello, batches, and sending again after a failure.
 *
 *     coat_batch_begin(&batch, settings, &err);
 *     out = coat_request(&batch, ZEND_STRL("kv.get"));   once per request
 *     coat_put_string(out, "key", key, length);
 *     if (coat_exchange(&batch)) ... batch.result
 *
 * The requests of a batch are sent in one write, on a new connection together with hello. Answers
 * may arrive in any order.
 *
 * If the connection breaks because the daemon was restarted or killed, the batch is sent once more,
 * unless the daemon may have carried out a request that must not be repeated. If the daemon is
 * starting or stopping, the batch is sent again for some time.
 *
 * While a request waits in the daemon, the daemon must answer pings. A timeout cancels the batch
 * and nothing else: the connection and its locks survive. Until the daemon responds again, only
 * requests that must arrive are sent.
 */

#ifndef COATCHECK_CLIENT_H
#define COATCHECK_CLIENT_H

#include "connection.h"
#include "settings.h"

/* One request of a pipeline. */
typedef struct {
	const char *method;
	zval *answer; /* where to put the result or an exception */
	bool is_answered;
} coat_slot;

typedef struct {
	coat_connection *conn;
	coat_error *err;
	zend_long connect_timeout_ms;
	zend_long timeout_ms; /* how long the daemon may stay silent, or need for an immediate answer */
	zend_long wait_ms;    /* additional time that the requests may wait in the daemon */
	unsigned locks;       /* locks that the requests may take, such as COAT_SESSION_LOCK */
	bool no_bridge;       /* do not wait for a daemon that restarts */
	bool must_arrive;     /* also send to a daemon that does not answer */
	coat_slot *slots;     /* of a pipeline, one per request. Otherwise NULL */
	coat_cursor result;   /* of a single request. Valid until the next one over the connection */
	bool in_doubt;        /* an attempt failed after sending: it may have been carried out */

	/* The other fields belong to client.c. */
	const char *method; /* of the first request, for messages */
	uint32_t first_id;
	uint32_t count;
	uint32_t answered;
	size_t largest; /* size of the largest request, in bytes */
	const struct coat_method *last_method;
	bool only_once;   /* the batch must not be sent twice */
	int64_t asked_ms; /* when the request began, or when the connection was opened */
	int64_t deadline_ms;
	int64_t bridge_until_ms; /* until when a daemon that can't decide is asked again */
	bool is_pinging;         /* a ping has no answer yet */
	size_t answer_at;        /* where the answer to a single request is in the buffer */
	size_t answer_length;
	coat_error said;  /* the daemon's last error for a single request */
	bool holds_lock;  /* the connection may hold an earlier lock, so it must stay open */
	bool had_locks;   /* this PHP request may hold locks, also of an earlier daemon */
	bool broke;       /* a connection broke, and the batch is sent again */
	bool lost_daemon; /* it was a connection to a daemon that had answered before */
} coat_batch;

/* Begins a batch to the daemon of these settings, with their time limits. */
void coat_batch_begin(coat_batch *batch, const coat_settings *settings, coat_error *err);

/* Adds a request, and returns the buffer for its parameters. */
coat_buffer *coat_request(coat_batch *batch, const char *method, size_t length);

/* Returns true if the daemon carried out the request, or answered every request of a pipeline.
 * Otherwise it sets err. If a request is larger than the daemon's limit, nothing is sent. */
bool coat_exchange(coat_batch *batch);

/* Begins a request that is sent after the next successful exchange, and whose response is ignored.
 * The caller adds the parameters and calls coat_request_end. */
coat_buffer *coat_defer_request(coat_connection *conn, const char *method);

/* Called at the end of a PHP request. If the connection may still hold locks, it tells the daemon
 * to release them. */
void coat_end_request(coat_connection *conn);

/* Ends one request of a long-running worker, and waits until the daemon has released its locks. */
void coat_end_worker_request(coat_connection *conn);

#endif
