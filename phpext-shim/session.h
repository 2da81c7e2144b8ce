/*
 * The session between PHP's open and close, and the requests of the save handler about it.
 *
 * Each lock has a new token, which is stored before it is sent, and kept until the daemon confirms
 * the release. If no answer comes, the token is given up. A lock that it may hold is then released
 * when the connection ends, or by means of the presence file (presence.h).
 */

#ifndef COATCHECK_SESSION_H
#define COATCHECK_SESSION_H

#include "client.h"
#include "ext/session/php_session.h"

#define COAT_ID_MAX 256
#define COAT_TOKEN_LENGTH 32
#define COAT_SCRIPT_MAX 255
#define COAT_LABEL_MAX 255

/* With a label, an application finds and ends all sessions of a user. */
typedef struct {
	char text[COAT_LABEL_MAX];
	size_t length;
	bool is_new; /* the daemon does not have it yet */
} coat_label;

/* What session_regenerate_id() does with the session. It takes effect when PHP reads the new ID. */
typedef enum {
	COAT_REGENERATE_NONE,
	COAT_REGENERATE_COPY,    /* the data is kept under both IDs */
	COAT_REGENERATE_MOVE,    /* the data moves to the new ID, and the old ID ends */
	COAT_REGENERATE_DISCARD, /* $_SESSION is empty: the old ID ends, and the new one starts empty */
} coat_regeneration;

/* What the daemon has stored under the current ID. */
typedef enum {
	COAT_RECORD_MISSING,
	COAT_RECORD_ISSUED, /* missing, under an ID that strict mode has issued and must accept later */
	COAT_RECORD_STORED,
	COAT_RECORD_COPIED, /* copied from the previous ID, and not yet written by PHP */
	COAT_RECORD_ENDED,  /* replaced or destroyed by a concurrent request: empty and unwritable */
} coat_record;

typedef struct coat_session {
	coat_settings settings;
	pid_t pid;                      /* the process that opened the session */
	char id[COAT_ID_MAX + 1];       /* of the current session, even if reading it failed */
	char fresh_id[COAT_ID_MAX + 1]; /* the last id from create_sid */
	char token[COAT_TOKEN_LENGTH + 1];
	bool token_out; /* the token was sent, and its release is not confirmed */
	bool is_ahead;  /* validate_sid opened the session, and read only takes the result */
	bool is_read;   /* session.open was answered, so the fence is known */
	bool wants_lock;
	bool locked;
	coat_record record;
	coat_regeneration regeneration; /* if set, the struct and its lock outlive PHP's close */
	zend_long fence;
	zend_long revision; /* of `data` */
	zend_long waited_ms;
	zend_string *data; /* as last read or written, on the request heap; or NULL */
	coat_label label;
	coat_error err;                    /* why it was not read */
	char holder[COAT_SCRIPT_MAX + 96]; /* who has the lock that this request wanted, for warnings */
} coat_session;

extern const ps_module coat_session_module;

/* Frees a session that PHP did not close. It must not use the engine, which has shut down. */
void coat_session_forget(void);

/* The functions of session_daemon.c return errors as values and raise no warnings. */
void coat_label_set(coat_label *label, const char *text, size_t length, bool is_new);

bool coat_is_current(const coat_session *session, zend_string *id);

/* Makes `id` the current session. If another session was current, its token is released first. */
void coat_set_current(coat_session *session, zend_string *id);

/* Opens `id` as the current session. If the settings ask for a lock, it uses a new token. Returns
 * false and sets session->err if it fails. */
bool coat_open_session(coat_session *session, zend_string *id);

/* Opens the current session, with or without the lock. */
bool coat_send_open(coat_session *session, bool lock);

/* Returns true if writing `data` would not change the session as this request knows it. */
bool coat_is_unchanged(const coat_session *session, zend_string *data);

/* Stores `data`, or only extends the session's lifetime if it is unchanged. With `release`, the
 * lock is released atomically with the write. Returns false and sets err on failure. */
bool coat_send_commit(coat_session *session, zend_string *data, zend_long maxlifetime, bool release, coat_error *err);

/* Carries out session->regeneration and makes `new_id` the current session. Returns false and sets
 * err on failure, in which case the old ID stays current. */
bool coat_send_regenerate(coat_session *session, zend_string *new_id, zend_long maxlifetime, coat_error *err);

/* Sends session.exists, or with the token session.destroy or session.release, which release its
 * lock. Returns the answer. If it fails, it sets err and returns false. */
bool coat_ask(coat_session *session, const char *method, const char *id, bool with_token, coat_error *err);

/* Releases the lock that the token may hold. It does not report a failure, because the page has its
 * data. The token is then given up. */
void coat_release(coat_session *session);

/* Returns true only if the daemon confirms that this process holds the lock. */
bool coat_confirm_lock(const coat_session *session);

/* Stops using the token. The daemon releases the lock that it may still hold. */
void coat_give_up(coat_session *session);

/* Replaces the session's data. It takes over the reference, which may be NULL. */
void coat_set_data(coat_session *session, zend_string *data);

/* Returns the running call of one of PHP's own functions, or NULL. */
zend_execute_data *coat_find_call(const char *function);

#endif
