/*
 * The connection to a daemon's socket: opening, sending and receiving, with deadlines. This file
 * handles bytes and frames, not messages.
 *
 * Each process (each thread under ZTS) has one connection per socket. It is opened when it is first
 * needed, and stays open between PHP requests. A forked child has a copy of the descriptor. It only
 * closes it, because the daemon would take what the child sends for data from the parent.
 *
 * An invalid answer closes the connection. A late answer does not: each request has an id, so the
 * answer to an earlier request is recognised and skipped.
 *
 * A wait ends at its deadline, or when PHP's time limit (max_execution_time) is reached. Other
 * signals do not end a wait. Otherwise a child process that exits could make its parent lose the
 * session.
 */

#ifndef COATCHECK_CONNECTION_H
#define COATCHECK_CONNECTION_H

#include "error.h"
#include "presence.h"
#include <time.h>

typedef struct coat_connection {
	struct coat_connection *next;
	char *socket;
	int fd;                    /* -1: not connected */
	pid_t pid;                 /* the process that connected */
	bool was_connected;        /* this process has used the socket, which existed at the last try */
	bool mid_exchange;         /* answers are missing; between exchanges: a bailout left it set */
	bool is_owed;              /* answers to earlier requests may still arrive */
	bool is_silent;            /* the last request timed out, and nothing has arrived since */
	int64_t heard_ms;          /* time of the last response, or of the first request after it */
	unsigned locks;            /* that this connection may hold, such as COAT_SESSION_LOCK */
	unsigned acquired_objects; /* Coatcheck\Lock objects that hold their lock */
	bool has_canceled;         /* the last exchange was canceled */
	uint32_t next_id;
	uint32_t hello_id;  /* id of a hello without an answer, or 0 */
	uint32_t max_frame; /* 0 until hello is answered */
	char server[64];    /* the daemon's version */
	time_t connected_at;
	coat_presence presence;
	coat_buffer deferred; /* see coat_defer_request. Survives reconnects */
	coat_buffer out;
	coat_buffer backlog; /* sent before anything else, from backlog.frame on */
	const char *unsent;  /* data that is being sent */
	size_t unsent_length;
	size_t sent;
	coat_buffer in; /* in.frame is where the next frame begins */
} coat_connection;

/* The result of one step of an exchange. */
typedef enum {
	COAT_IO_OK,
	COAT_IO_TIMEOUT,     /* the deadline has passed */
	COAT_IO_INTERRUPTED, /* PHP's time limit was reached */
	COAT_IO_CLOSED,      /* the daemon closed the connection, or it broke */
} coat_io;

/* The pid of this process. coat_watch_forks keeps it right, from the start of the module on. */
extern pid_t coat_pid;
bool coat_watch_forks(void);

int64_t coat_now_ms(void);

/* Returns the connection for a socket. It is created on first use, but not opened. */
coat_connection *coat_connection_for(const char *socket);
void coat_connections_free(coat_connection *connections);

/* Returns true if the connection is open and usable. It closes a connection that comes from the
 * parent process, that a bailout interrupted, or that has no locks and is long unresponsive. */
bool coat_connection_alive(coat_connection *conn);

/* Connects to the daemon. If `bridge` is set and the daemon was alive a few seconds ago, it waits,
 * because the daemon is probably restarting. If the daemon stays away, this delays only the first
 * request. */
bool coat_connection_open(coat_connection *conn, zend_long timeout_ms, bool bridge, coat_error *err);

/* Closes the connection without telling the daemon. */
void coat_connection_close(coat_connection *conn);

/* Returns the time by which the daemon must send something, for a request that was sent at
 * `asked_ms`. This is `timeout_ms` after the daemon last sent something. If that time has passed or
 * is near, the daemon gets a short time from `asked_ms` on. */
int64_t coat_connection_patience_ms(const coat_connection *conn, int64_t asked_ms, zend_long timeout_ms);

/* Frees the memory of unusually large messages, if all received data has been processed. */
void coat_connection_trim(coat_connection *conn);

/* Sends as much as the kernel accepts. If nothing can be sent, it waits for the daemon and receives
 * what has arrived. */
coat_io coat_connection_step(coat_connection *conn, int64_t deadline_ms);

/* Sends a frame without blocking, after the rest of the data that is being sent. What the kernel
 * does not accept stays in the backlog. */
void coat_connection_notify(coat_connection *conn, const char *frame, size_t length);

#endif
