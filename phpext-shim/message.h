/*
 * Messages: writes requests, and reads answers where they were received.
 *
 * Received data is not trusted. coat_read_answer checks a whole message before anything uses it,
 * and refuses lengths beyond the received data. No memory is allocated for elements that did not
 * arrive.
 */

#ifndef COATCHECK_MESSAGE_H
#define COATCHECK_MESSAGE_H

#include "php.h"

/* The protocol's limit for nested containers. The message itself counts as the first. */
#define COAT_MAX_DEPTH 16

/* A growing byte buffer that stays between PHP requests. */
typedef struct {
	char *data;
	size_t length;
	size_t capacity;
	size_t frame;  /* where the frame begins that is being written, or that is read next */
	size_t params; /* where the parameters of the request begin that is being written */
	bool is_kept;  /* an answer before `frame` is still needed */
} coat_buffer;

void coat_buffer_reserve(coat_buffer *buffer, size_t extra);
void coat_buffer_free(coat_buffer *buffer);

/* Frees the memory if an unusually large message made the buffer grow. */
void coat_buffer_trim(coat_buffer *buffer);

/* Between begin and end, coat_put_* add up to 15 parameters. coat_request_end returns the size of
 * the request without its length field. */
void coat_request_begin(coat_buffer *out, uint32_t id, const char *method, size_t length);
size_t coat_request_end(coat_buffer *out);

/* A string that is NULL and a flag that is not set are left out. */
void coat_put_string(coat_buffer *out, const char *name, const char *bytes, size_t length);
void coat_put_zstr(coat_buffer *out, const char *name, const zend_string *string);
void coat_put_flag(coat_buffer *out, const char *name, bool flag);
void coat_put_int(coat_buffer *out, const char *name, int64_t number);
void coat_put_value(coat_buffer *out, const char *name, zval *value);

/* Adds a PHP array as the parameters. Integer keys become strings. If a value can't be sent, it
 * throws a ValueError for this argument of the running PHP function, and returns false. */
bool coat_put_array(coat_buffer *out, HashTable *params, uint32_t argument);

typedef enum { COAT_NONE, COAT_NIL, COAT_BOOL, COAT_INT, COAT_STRING, COAT_LIST, COAT_MAP } coat_type;

/* A place in a received message. An empty cursor has no values. */
typedef struct {
	const unsigned char *at;
	const unsigned char *end;
} coat_cursor;

typedef struct {
	coat_type type;
	int64_t number;    /* an integer or boolean; the length of a string, list or map */
	const char *bytes; /* of a string, without a terminator */
} coat_value;

typedef struct {
	uint64_t id;
	bool failed;
	coat_cursor error; /* [code, message, details] if it failed, otherwise nil */
	coat_cursor result;
} coat_answer;

/* Checks a received frame. Returns false if it is not an answer. */
bool coat_read_answer(const char *frame, size_t length, coat_answer *answer);

/* Reads a value, or the beginning of a list or map, whose items follow. */
bool coat_read(coat_cursor *cursor, coat_value *value);

/* Advances past a value nested `depth` levels deep. Returns false if it is malformed. */
bool coat_skip(coat_cursor *cursor, int depth);

void coat_to_zval(coat_cursor *cursor, zval *value);

/* Returns the place of a value in a map, or an empty cursor. */
coat_cursor coat_find(coat_cursor map, const char *key);

/* Returns a value of a map. If it is missing or has another type, all fields of the result are 0 or
 * empty. */
coat_value coat_get(coat_cursor map, const char *key, coat_type type);

/* Copies a string of a map, and cuts it to size. */
void coat_get_text(coat_cursor map, const char *key, char *text, size_t size);

#endif
