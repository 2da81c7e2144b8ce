/*
 * Session state between PHP's open and close callbacks.
 *
 * Every acquisition uses a new random token, which is recorded before it is sent and stays active
 * until the daemon confirms the release. Without a confirmation the token is abandoned, and its
 * lock is released on disconnect or through the liveness file.
 */

#ifndef COATCHECK_SESSION_H
#define COATCHECK_SESSION_H

#include "src/client/client.h"
#include "php_coatcheck.h"
#include "ext/session/php_session.h"

#define COAT_TOKEN_LENGTH 32
#define COAT_LABEL_MAX 255
#define COAT_ROUTE_MAX 255
#define COAT_ROUTE_VARIABLE "COATCHECK_ROUTE"

/* What the daemon has stored under the current ID. */
typedef enum {
	COAT_RECORD_MISSING,
	COAT_RECORD_ISSUED, /* missing, under an ID that strict mode has issued and must accept later */
	COAT_RECORD_STORED,
} coat_record;

/* The outcome of session.open. It stays GRANTED after the release; see token_active. */
typedef enum {
	COAT_LOCK_NOT_NEEDED,
	COAT_LOCK_DENIED,
	COAT_LOCK_GRANTED,
} coat_lock_outcome;

typedef enum {
	COAT_OPEN_UNLOCKED,  /* reads at once */
	COAT_OPEN_READ_ONLY, /* waits for its turn and reads, without acquiring the lock */
	COAT_OPEN_LOCKED,
} coat_open_mode;

/* Identifies the read on which a write is based. */
typedef struct {
	zend_long fencing_token;
	zend_long revision;
} coat_guard;

typedef struct coat_session {
	coat_settings settings;
	pid_t pid;                          /* the process that opened the session */
	char id[COAT_ID_MAX + 1];           /* set even if the read failed */
	char generated_id[COAT_ID_MAX + 1]; /* the latest result of create_sid */
	char token[COAT_TOKEN_LENGTH + 1];
	bool token_active;  /* the token was sent, and its release is not confirmed */
	bool is_prefetched; /* validate_sid has sent session.open on behalf of read */
	bool is_opening;    /* session.open is in flight, so the caller is a signal handler */
	bool is_loaded;     /* session.open succeeded */
	bool is_undecoded;  /* a fatal error interrupted decoding, so $_SESSION is incomplete */
	bool is_successor;  /* this request had read another session before this one */
	bool is_other;      /* not the session that PHP has open, so signal handlers must not run during its wait */
	bool is_migrating;  /* a migration compares the outcome of each commit with that of the old store */
	bool was_ended;     /* the session is missing because of session.end */
	bool was_rejected;  /* the daemon refused the latest commit */
	coat_lock_outcome lock;
	coat_record record;
	zend_long copy; /* if the session was destroyed during the wait, its temporary copy; or 0 */
	zend_long fencing_token;
	zend_long revision; /* of `data` */
	zend_long waited_ms;
	bool has_base_label; /* the daemon has reported the label of the data that was read */
	size_t base_label_length;
	char base_label[COAT_LABEL_MAX];
	zend_string *data;                /* as last read or written, on the request heap; or NULL */
	HashTable *other_guards;          /* a persistent coat_guard for each other ID that the script has read; or NULL */
	coat_error err;                   /* why session.open failed */
	char holder[COAT_ROUTE_MAX + 96]; /* describes the competing holder, for warnings */
} coat_session;

extern const ps_module coat_session_module;

/* Frees a session that PHP did not close. It must not use the engine, which has shut down. */
void coat_session_cleanup(void);

/* Forgets which sessions this request has created and read, before a worker's next request. */
void coat_reset_session_history(void);

/* SessionHandler has no validateId(), so a wrapper such as Symfony's reads the ID instead. It replaces
 * the cookie if the session is empty, but fails every request with that cookie if the read fails. */
bool coat_may_validate_by_reading(void);

/* Opens a session on behalf of the read that follows validate_sid, unless that has been done. */
void coat_prefetch_session(void **mod_data, zend_string *id);

/* Accepts the same IDs as the files handler. */
bool coat_id_is_valid(zend_string *id);

/* Reports whether the caller is a signal handler that has interrupted the wait for the lock. */
bool coat_is_wait_interrupted(void);

/* Raises a warning and returns false in such a signal handler. */
bool coat_check_can_open(void);

/* Protects sessions from PHP versions that write them after a fatal error during decoding. */
void coat_install_decoding_guard(void);

/* The functions below (session_client.c) return errors and never raise warnings. */
bool coat_is_current(const coat_session *session, zend_string *id);

/* Makes `id` the current session. If another session was current, its token is released first. */
void coat_set_current(coat_session *session, zend_string *id);

/* Makes `id` current and loads it, locking it if the settings require. Returns false and sets
 * session->err on failure. */
bool coat_open_session(coat_session *session, zend_string *id);

/* Opens the current session, with or without the lock. */
bool coat_send_open(coat_session *session, coat_open_mode mode);

/* Returns true if writing `data` would not change the session as this request knows it. */
bool coat_is_unchanged(const coat_session *session, zend_string *data);

/* Stores `data`, or only extends the session's lifetime if it is unchanged, and atomically releases
 * the lock. A NULL `label` keeps the stored one. Returns false and sets err on failure. */
bool coat_send_commit(
	coat_session *session, zend_string *data, const zend_string *label, zend_long maxlifetime, coat_error *err);

/* Stores another store's version of the session, and keeps the lock. Without the lock, any concurrent
 * write causes a conflict. Returns false and sets err on failure. */
bool coat_send_copy(coat_session *session, zend_string *data, zend_long maxlifetime, coat_error *err);

/* Returns whether the session exists. On failure, returns false and sets err. */
bool coat_send_exists(coat_session *session, const char *id, coat_error *err);

/* With `release`, also releases the current lock. Returns false and sets err on failure. */
bool coat_send_destroy(coat_session *session, const char *id, bool release, coat_error *err);

/* Releases the lock, if any. On failure the token is silently abandoned, since no data is lost. */
void coat_release_session_lock(coat_session *session);

/* Returns true only if the daemon confirms that this process holds the lock. */
bool coat_confirm_lock(const coat_session *session);

/* Deactivates the token, leaving it to the daemon to release any lock. */
void coat_abandon_token(coat_session *session);

/* Takes ownership of `data`, which may be NULL. */
void coat_set_data(coat_session *session, zend_string *data);

/* Returns the innermost stack frame of the named internal function, or NULL. */
zend_execute_data *coat_find_call_frame(const char *function);

#endif
