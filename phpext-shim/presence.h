/*
 * Presence tells a new daemon whether this PHP request still needs the locks that it took from an
 * earlier daemon (docs/protocol.md).
 *
 * The answer to hello brings a file of the daemon and a number. While the PHP request may hold
 * locks, it has a read lock on the byte with that number. The kernel removes it when the process
 * dies. After a fork the child only closes its copy of the file.
 */

#ifndef COATCHECK_PRESENCE_H
#define COATCHECK_PRESENCE_H

#include "php.h"
#include <sys/types.h>

/* The locks of a PHP request, as bits. */
#define COAT_SESSION_LOCK 1u
#define COAT_BOUND_LOCKS 2u
#define COAT_LOCK_OBJECTS 4u

typedef struct {
	int file;        /* the daemon's file, or -1 */
	int arrived;     /* a file that has just arrived with received data, or -1 */
	int64_t number;  /* this client's byte in the file */
	unsigned needed; /* locks that this PHP request may hold */
	bool is_shown;   /* the byte is locked */
	bool is_refused; /* the file can't be used here: work without it */
} coat_presence;

void coat_presence_init(coat_presence *presence);

/* Like recv(), but it also receives a file. */
ssize_t coat_presence_receive(coat_presence *presence, int socket, void *bytes, size_t size, int flags);

/* Moves the read lock to the file that has arrived, with the number from the answer to hello. 0
 * means that there is no file. Returns false if the file is missing or can't be locked. */
bool coat_presence_take(coat_presence *presence, int64_t number);

/* Called before the PHP request asks for locks. Returns false if the byte can't be locked. */
bool coat_presence_begin(coat_presence *presence, unsigned locks);

/* Called when the PHP request no longer needs them. */
void coat_presence_end(coat_presence *presence, unsigned locks);

void coat_presence_forget(coat_presence *presence);

#endif
