#include "client.h"
#include "method_table.h"
#include "php_coatcheck.h"
#include "SAPI.h"
#include <arpa/inet.h>
#include <poll.h>
#include <sys/socket.h>

#define COAT_PROTOCOL_VERSION 1

/* Room in front of a batch for hello, in bytes. */
#define COAT_HELLO_ROOM 256

/* The protocol's limit for a frame, until the answer to hello names the daemon's. */
#define COAT_DEFAULT_MAX_FRAME (16 * 1024 * 1024)

/* Additional bytes that an answer may have around data that fills a frame. */
#define COAT_FRAME_SLACK (64 * 1024)

/* While a request waits, a ping is sent after timeout_ms / COAT_PING_PART without data. */
#define COAT_PING_PART 4

/* The id of every ping. It is above those of other requests. */
#define COAT_PING_ID 0xffffffff

/* How long to wait before asking a daemon again that is starting or stopping. */
#define COAT_UNAVAILABLE_PAUSE_MS 50

/* Reports whether the last request in `out` may be retried after the connection was lost. */
static bool coat_is_idempotent(const coat_method *method, const coat_buffer *out)
{
	coat_cursor params = {(unsigned char *)out->data + out->params, (unsigned char *)out->data + out->length};

	if (method->retry != COAT_RETRY_IF_FENCED) {
		return method->retry == COAT_RETRY_ALWAYS;
	}
	if (coat_get(params, "base", COAT_STRING).type) {
		return false;
	}
	return coat_get(params, "token", COAT_STRING).type || coat_get(params, "touch", COAT_BOOL).number;
}

void coat_batch_begin(coat_batch *batch, const coat_settings *settings, coat_error *err)
{
	coat_connection *conn = coat_connection_for(settings->socket);

	memset(batch, 0, sizeof(*batch));
	err->kind = COAT_ERROR_NONE;
	coat_connection_trim(conn);
	if (conn->next_id > (uint32_t)INT32_MAX) {
		conn->next_id = 1;
	}
	batch->conn = conn;
	batch->err = err;
	batch->connect_timeout_ms = settings->connect_timeout_ms;
	batch->timeout_ms = settings->timeout_ms;
	batch->first_id = conn->next_id;
	conn->out.length = 0;
	coat_buffer_reserve(&conn->out, COAT_HELLO_ROOM);
	conn->out.length = COAT_HELLO_ROOM;
}

static void coat_end_last_request(coat_batch *batch)
{
	if (batch->count > 0) {
		batch->largest = MAX(batch->largest, coat_request_end(&batch->conn->out));
		batch->only_once = batch->only_once || !coat_is_idempotent(batch->last_method, &batch->conn->out);
	}
}

coat_buffer *coat_request(coat_batch *batch, const char *method, size_t length)
{
	coat_buffer *out = &batch->conn->out;

	coat_end_last_request(batch);
	batch->method = batch->count == 0 ? method : batch->method;
	batch->last_method = coat_find_method(method, length);
	batch->must_arrive = batch->must_arrive || batch->last_method->releases;
	batch->count++;
	coat_request_begin(out, batch->conn->next_id++, method, length);
	return out;
}

/* Writes hello in front of the batch, and returns its size. `presence` is the number under which
 * this PHP request holds locks from an earlier connection, or 0. */
static size_t coat_write_hello(coat_connection *conn, int64_t presence)
{
	coat_buffer *out = &conn->out;
	size_t end = out->length, size;

	conn->hello_id = conn->next_id++;
	coat_request_begin(out, conn->hello_id, ZEND_STRL("hello"));
	coat_put_int(out, "version", COAT_PROTOCOL_VERSION);
	coat_put_string(out, "client", ZEND_STRL("php-coatcheck/" PHP_COATCHECK_VERSION));
	coat_put_int(out, "pid", coat_pid);
	coat_put_string(out, "sapi", sapi_module.name, MIN(strlen(sapi_module.name), COAT_HELLO_ROOM / 4));
	if (!conn->presence.is_refused) {
		coat_put_int(out, "presence", presence);
	}
	coat_request_end(out);
	size = out->length - end;
	out->length = end;
	memcpy(out->data + COAT_HELLO_ROOM - size, out->data + end, size);
	return size;
}

/* Sends a ping. The answer may arrive in a later exchange. */
static void coat_ping(coat_connection *conn)
{
	/* The frame of [0, COAT_PING_ID, "server.ping", {}] */
	static const char frame[] = "\0\0\0\x14\x94\0\xce\xff\xff\xff\xff\xabserver.ping\x80";

	conn->is_owed = true;
	coat_connection_notify(conn, frame, sizeof(frame) - 1);
}

/* Sets the error for a result other than COAT_IO_OK, and returns the result. */
static coat_io coat_fail(coat_batch *batch, coat_io io)
{
	const char *outcome = batch->only_once ? "; the request may or may not have been executed" : "";

	if (io == COAT_IO_TIMEOUT) {
		coat_error_set(batch->err, COAT_ERROR_TIMEOUT,
			"%s: no response within " ZEND_LONG_FMT " ms; the daemon is hung or overloaded%s", batch->method,
			batch->timeout_ms + (coat_now_ms() < batch->deadline_ms ? 0 : batch->wait_ms), outcome);
	} else {
		coat_error_set(batch->err, io == COAT_IO_INTERRUPTED ? COAT_ERROR_TIMEOUT : COAT_ERROR_CONNECTION, "%s: %s%s",
			batch->method,
			io == COAT_IO_INTERRUPTED
				? "wait interrupted by max_execution_time"
				: "the daemon closed the connection before responding; it may have been stopped or killed",
			outcome);
	}
	return io;
}

static bool coat_refuse(coat_batch *batch, const char *why)
{
	coat_error_set(batch->err, COAT_ERROR_PROTOCOL, "%s: %s", batch->method, why);
	return false;
}

static bool coat_is_due(const coat_batch *batch)
{
	return batch->conn->hello_id != 0 || batch->answered < batch->count;
}

/* Returns true if the daemon is unavailable for a short time and the batch can be sent again. */
static bool coat_is_passing(coat_batch *batch)
{
	const char *reason = batch->said.reason;

	if (batch->said.kind != COAT_ERROR_UNAVAILABLE || batch->no_bridge) {
		return false;
	}
	if (strcmp(reason, "stopping") == 0) {
		batch->deadline_ms = 0; /* the request begins its whole wait again */
		return true;
	}
	if (strcmp(reason, "starting") == 0) {
		return coat_now_ms() < batch->deadline_ms;
	}
	return reason[0] == '\0' && coat_now_ms() < batch->bridge_until_ms;
}

static bool coat_accept_hello(coat_batch *batch, const coat_answer *answer)
{
	coat_connection *conn = batch->conn;
	struct pollfd hang_up = {.fd = conn->fd, .events = POLLRDHUP};

	conn->hello_id = 0;
	if (answer->failed) {
		coat_error_from_daemon(batch->err, "hello", answer->error);
		return false;
	}
	conn->max_frame = (uint32_t)coat_get(answer->result, "max_frame", COAT_INT).number;
	coat_get_text(answer->result, "server", conn->server, sizeof(conn->server));
	/* A lock that was granted before we locked our byte in the presence file is safe only if this
	 * daemon is still running. A new daemon may have released it, because it saw no presence. */
	if (!coat_presence_take(&conn->presence, coat_get(answer->result, "presence", COAT_INT).number) ||
		(conn->presence.is_shown && poll(&hang_up, 1, 0) != 0)) {
		coat_fail(batch, COAT_IO_CLOSED);
		return false;
	}
	return true;
}

static void coat_fill_slot(coat_batch *batch, coat_slot *slot, coat_answer *answer)
{
	coat_error err;
	zval value;

	if (answer->failed) {
		coat_error_from_daemon(&err, slot->method, answer->error);
		coat_exception_create(&value, &err, batch->conn->socket);
	} else {
		coat_to_zval(&answer->result, &value);
	}
	zval_ptr_dtor(slot->answer);
	ZVAL_COPY_VALUE(slot->answer, &value);
	slot->is_answered = true;
}

/* Gives an answer to its request. Before the last answer is converted, the connection is marked as
 * ready. So it stays usable if the conversion ends at the memory limit. */
static bool coat_accept_reply(coat_batch *batch, coat_answer *answer, const char *frame, size_t length)
{
	uint64_t index = answer->id - batch->first_id;
	coat_slot *slot = batch->slots ? &batch->slots[index] : NULL;

	if (index >= batch->count || (slot ? slot->is_answered : batch->answered > 0)) {
		return coat_refuse(batch, "unexpected response ID");
	}
	batch->answered++;
	batch->conn->mid_exchange = coat_is_due(batch);
	if (slot) {
		coat_fill_slot(batch, slot, answer);
	} else {
		batch->conn->in.is_kept = true;
		batch->answer_at = (size_t)(frame - batch->conn->in.data);
		batch->answer_length = length;
	}
	return true;
}

static bool coat_accept_frame(coat_batch *batch, const char *frame, size_t length)
{
	coat_connection *conn = batch->conn;
	coat_answer answer;

	if (!coat_read_answer(frame, length, &answer)) {
		return coat_refuse(batch, "malformed response; is this a coatcheck socket?");
	}
	if (answer.id == 0 && answer.failed) { /* the daemon could not read our data */
		coat_error_from_daemon(batch->err, batch->method, answer.error);
		return false;
	}
	if (answer.id == COAT_PING_ID) {
		batch->is_pinging = false;
		return true;
	}
	if (conn->is_owed && answer.id < batch->first_id && answer.id != conn->hello_id) {
		return true; /* a late answer to an earlier request */
	}
	/* Of several requests, some may have been carried out. */
	if (answer.failed && batch->count == 1) {
		coat_error_from_daemon(&batch->said, batch->method, answer.error);
		if (coat_is_passing(batch)) {
			return false;
		}
	}
	return answer.id != 0 && answer.id == conn->hello_id ? coat_accept_hello(batch, &answer)
	                                                     : coat_accept_reply(batch, &answer, frame, length);
}

/* Processes all complete frames, up to the last answer that is missing. */
static bool coat_accept_frames(coat_batch *batch)
{
	uint32_t length, limit = batch->conn->max_frame ? batch->conn->max_frame : COAT_DEFAULT_MAX_FRAME;
	coat_buffer *in = &batch->conn->in;

	while (coat_is_due(batch) && in->length - in->frame >= sizeof(length)) {
		const char *frame = in->data + in->frame + sizeof(length);

		memcpy(&length, in->data + in->frame, sizeof(length));
		length = ntohl(length);
		if (length == 0 || length > limit + (uint64_t)COAT_FRAME_SLACK) {
			return coat_refuse(batch, "invalid frame length; is this a coatcheck socket?");
		}
		if (length > in->length - in->frame - sizeof(length)) {
			return true; /* the rest follows */
		}
		in->frame += sizeof(length) + length;
		if (!coat_accept_frame(batch, frame, length)) {
			return false;
		}
	}
	return true;
}

/* Runs the next step. If nothing arrives while a request waits in the daemon, it sends a ping. */
static coat_io coat_step(coat_batch *batch)
{
	bool may_ping = batch->wait_ms > 0 && !batch->is_pinging && batch->conn->unsent_length == 0;
	int64_t patience_ms = coat_connection_patience_ms(
		batch->conn, batch->asked_ms, may_ping ? batch->timeout_ms / COAT_PING_PART : batch->timeout_ms);
	coat_io io = coat_connection_step(batch->conn, MIN(batch->deadline_ms, patience_ms));

	if (io == COAT_IO_TIMEOUT && may_ping && coat_now_ms() < batch->deadline_ms) {
		batch->is_pinging = true;
		coat_ping(batch->conn);
		return COAT_IO_OK;
	}
	return io;
}

/* Checks the requests against the daemon's limit. Until the limit is known, the daemon decides
 * about all whose length fits into a frame's head. */
static bool coat_check_size(coat_batch *batch)
{
	uint32_t limit = batch->conn->max_frame ? batch->conn->max_frame : UINT32_MAX;
	coat_buffer *out = &batch->conn->out;

	if (batch->largest <= limit) {
		return true;
	}
	coat_error_set(batch->err, COAT_ERROR_TOO_LARGE,
		"%s: request of %zu bytes exceeds the daemon's limit of %u bytes; nothing was sent", batch->method,
		batch->largest, limit);
	/* The details are in the form in which the daemon sends them. */
	coat_request_begin(out, 0, "", 0);
	coat_put_int(out, "size", (int64_t)batch->largest);
	coat_put_int(out, "limit", limit);
	batch->err->details =
		(coat_cursor){(unsigned char *)out->data + out->params, (unsigned char *)out->data + out->length};
	return false;
}

/* Tries once, over an open connection. After COAT_IO_CLOSED, another try may succeed. */
static coat_io coat_attempt(coat_batch *batch, bool is_new)
{
	coat_connection *conn = batch->conn;
	size_t hello_length = 0;

	batch->is_pinging = false;
	conn->sent = 0;
	if (!coat_check_size(batch)) {
		return COAT_IO_OK;
	}
	if (!coat_presence_begin(&conn->presence, batch->locks)) {
		return coat_fail(batch, COAT_IO_CLOSED);
	}
	if (is_new) {
		hello_length = coat_write_hello(conn, batch->had_locks || batch->in_doubt ? conn->presence.number : 0);
	}
	conn->mid_exchange = true;
	conn->has_canceled = false;
	conn->locks |= batch->locks;
	conn->unsent = conn->out.data + COAT_HELLO_ROOM - hello_length;
	conn->unsent_length = conn->out.length - COAT_HELLO_ROOM + hello_length;
	while (coat_is_due(batch)) {
		coat_io io = coat_step(batch);

		if (io != COAT_IO_OK) {
			return coat_fail(batch, io);
		}
		if (!coat_accept_frames(batch)) {
			return batch->err->kind == COAT_ERROR_CONNECTION ? COAT_IO_CLOSED : COAT_IO_OK;
		}
	}
	return COAT_IO_OK;
}

/* Cancels the waits of the batch, and releases the locks that it was granted too late. */
static void coat_cancel_batch(coat_batch *batch)
{
	/* The frame of [2, "server.cancel", {"request_id": uint32, "count": uint32}] */
	char frame[] = "\0\0\0\x2c\x93\x02\xadserver.cancel\x82\xaarequest_id\xce....\xa5"
				   "count\xce....";
	enum { ID_OFFSET = 33, COUNT_OFFSET = 44 };
	uint32_t first_id = htonl(batch->first_id), count = htonl(batch->count);

	memcpy(frame + ID_OFFSET, &first_id, sizeof(first_id));
	memcpy(frame + COUNT_OFFSET, &count, sizeof(count));
	coat_connection_notify(batch->conn, frame, sizeof(frame) - 1);
	batch->conn->has_canceled = true;
}

/* Cleans up after a failed attempt. After a timeout the connection stays open, and the response to
 * a ping shows when the daemon recovers. A partly sent batch is completed later if closing the
 * connection would release locks. */
static void coat_abandon_attempt(coat_batch *batch, coat_io io)
{
	coat_connection *conn = batch->conn;

	conn->is_silent = conn->is_silent || io == COAT_IO_TIMEOUT;
	if ((io != COAT_IO_TIMEOUT && io != COAT_IO_INTERRUPTED) || (conn->unsent_length > 0 && !batch->holds_lock)) {
		coat_connection_close(conn);
		return;
	}
	conn->mid_exchange = false;
	batch->in_doubt = true;
	coat_cancel_batch(batch);
	coat_ping(conn);
}

/* Gives a daemon that has not answered the last request a short time to send something. Returns
 * false if it does not. */
static bool coat_goes_on(coat_batch *batch)
{
	coat_connection *conn = batch->conn;
	int64_t until_ms = coat_connection_patience_ms(conn, batch->asked_ms, batch->timeout_ms);

	if (!conn->is_silent || batch->must_arrive) {
		return true;
	}
	while (conn->is_silent && coat_connection_step(conn, until_ms) == COAT_IO_OK) {
		/* the step may have ended before until_ms */
	}
	if (conn->is_silent) {
		coat_error_set(batch->err, COAT_ERROR_CONNECTION,
			"%s: the daemon has been unresponsive for %.1f s; nothing was sent", batch->method,
			(double)(coat_now_ms() - conn->heard_ms) / 1000);
	}
	return !conn->is_silent;
}

/* Returns true if the batch can be sent again after a connection broke. That is so once. But when a
 * daemon is killed, the kernel can close its connections before the socket on which it listens. A
 * new connection then breaks too, before hello is answered. Such attempts do not count. */
static bool coat_may_send_again(coat_batch *batch, bool was_alive, bool is_heard)
{
	if (batch->answered > 0 || (batch->conn->sent > 0 && batch->only_once)) {
		return false;
	}
	if (!batch->broke) {
		/* An old connection that was closed does not count. */
		batch->broke = !was_alive || batch->conn->sent > 0;
		batch->lost_daemon = batch->lost_daemon || was_alive;
		batch->bridge_until_ms = coat_now_ms() + batch->connect_timeout_ms;
		return true;
	}
	if (is_heard || !batch->lost_daemon || coat_now_ms() >= batch->bridge_until_ms) {
		return false;
	}
	poll(NULL, 0, COAT_UNAVAILABLE_PAUSE_MS);
	return true;
}

/* Tries once, over the open connection or a new one. Returns true if another try makes sense: the
 * daemon is starting or stopping, or the connection broke and the batch may be sent twice. */
static bool coat_attempt_is_worth_another(coat_batch *batch)
{
	coat_connection *conn = batch->conn;
	bool alive = coat_connection_alive(conn), is_heard;
	coat_io io;

	if (alive ? !coat_goes_on(batch)
			  : !coat_connection_open(conn, batch->connect_timeout_ms, !batch->no_bridge, batch->err)) {
		return false;
	}
	if (batch->deadline_ms == 0) {
		batch->asked_ms = alive ? batch->asked_ms : coat_now_ms();
		batch->deadline_ms = batch->asked_ms + batch->timeout_ms + batch->wait_ms;
		conn->heard_ms = conn->is_silent ? conn->heard_ms : batch->asked_ms;
	}
	batch->holds_lock = conn->locks != 0; /* a new connection holds no locks */
	io = coat_attempt(batch, !alive);
	if (io == COAT_IO_OK && batch->err->kind == COAT_ERROR_NONE && coat_is_due(batch)) {
		/* Only a daemon that is stopping retains the locks of a closed connection. */
		conn->mid_exchange = false;
		if (!batch->holds_lock || strcmp(batch->said.reason, "stopping") == 0) {
			coat_connection_close(conn);
		}
		poll(NULL, 0, COAT_UNAVAILABLE_PAUSE_MS);
		return true;
	}
	if (io == COAT_IO_OK && (batch->err->kind == COAT_ERROR_NONE || batch->err->kind == COAT_ERROR_TOO_LARGE)) {
		return false;
	}
	batch->in_doubt = batch->in_doubt || batch->conn->sent > 0;
	is_heard = conn->hello_id == 0;
	coat_abandon_attempt(batch, io);
	if (io != COAT_IO_CLOSED || !coat_may_send_again(batch, alive, is_heard)) {
		return false;
	}
	batch->deadline_ms = 0; /* the next attempt has the full time */
	batch->err->kind = COAT_ERROR_NONE;
	return true;
}

coat_buffer *coat_defer_request(coat_connection *conn, const char *method)
{
	coat_request_begin(&conn->deferred, COAT_PING_ID, method, strlen(method));
	return &conn->deferred;
}

bool coat_exchange(coat_batch *batch)
{
	coat_connection *conn = batch->conn;
	coat_error *err = batch->err;
	coat_answer answer;

	coat_end_last_request(batch);
	batch->had_locks = conn->presence.needed != 0;
	batch->asked_ms = coat_now_ms();
	batch->bridge_until_ms = batch->asked_ms + batch->connect_timeout_ms;
	while (coat_attempt_is_worth_another(batch)) {
		/* try again */
	}
	if (err->kind == COAT_ERROR_NONE && !batch->slots) {
		/* The buffer may have moved since the answer was received. */
		coat_read_answer(conn->in.data + batch->answer_at, batch->answer_length, &answer);
		batch->result = answer.result;
		if (answer.failed) {
			coat_error_from_daemon(err, batch->method, answer.error);
		}
	} else if (batch->said.kind == COAT_ERROR_UNAVAILABLE &&
			   (err->kind == COAT_ERROR_CONNECTION || err->kind == COAT_ERROR_TIMEOUT)) {
		*err = batch->said; /* it explains why there is no daemon */
		err->details = (coat_cursor){NULL, NULL};
	}
	if (conn->deferred.length > 0 && (err->kind == COAT_ERROR_NONE || err->kind == COAT_ERROR_BUSY)) {
		conn->is_owed = true;
		coat_connection_notify(conn, conn->deferred.data, conn->deferred.length);
		coat_buffer_free(&conn->deferred);
	}
	err->outcome_unknown = batch->in_doubt;
	return err->kind == COAT_ERROR_NONE;
}

void coat_end_request(coat_connection *conn)
{
	/* The frame of [2, "server.end_request", {}] */
	static const char frame[] = "\0\0\0\x16\x93\x02\xb2server.end_request\x80";

	if (conn->mid_exchange) {
		coat_connection_close(conn);
	} else if (conn->locks && conn->has_canceled) {
		/* A notification could be stuck behind a partial request or an unread response for as long
		 * as this worker is idle. The reading half still shows when the daemon recovers. */
		shutdown(conn->fd, SHUT_WR);
	} else if (conn->locks) {
		coat_connection_notify(conn, frame, sizeof(frame) - 1);
	}
	conn->locks = 0;
	conn->acquired_objects = 0;
	coat_presence_end(&conn->presence, COAT_SESSION_LOCK | COAT_BOUND_LOCKS | COAT_LOCK_OBJECTS);
	coat_connection_trim(conn);
}

/* There is no error to report: either the request is queued for the daemon, or the connection is
 * gone and its locks with it. */
void coat_end_worker_request(coat_connection *conn)
{
	coat_settings settings = COAT_G(settings);
	coat_batch batch;
	coat_error err;

	if (conn->locks) {
		snprintf(settings.socket, sizeof(settings.socket), "%s", conn->socket);
		coat_batch_begin(&batch, &settings, &err);
		batch.no_bridge = true;
		coat_put_flag(coat_request(&batch, ZEND_STRL("server.end_request")), "worker", true);
		coat_exchange(&batch);
	}
	coat_presence_end(&conn->presence, COAT_SESSION_LOCK);
}
