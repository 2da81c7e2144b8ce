/*
 * MessagePack encoding of requests and zero-copy decoding of responses.
 *
 * Input is untrusted. coat_parse_response() validates a whole frame before it is used, so
 * a forged length can cause neither an out-of-bounds read nor a large allocation.
 */

#ifndef COATCHECK_MESSAGE_H
#define COATCHECK_MESSAGE_H

#include "php.h"

/* Maximum container nesting, including the message itself. */
#define COAT_MAX_DEPTH 16

/* A growable buffer in persistent memory. */
typedef struct {
	char *data;
	size_t length;
	size_t capacity;
	size_t frame;   /* offset of the frame being written, or the next one to read */
	size_t params;  /* offset of the parameter map being written */
	bool is_pinned; /* a response before `frame` is in use; do not compact */
} coat_buffer;

void coat_buffer_reserve(coat_buffer *buffer, size_t extra);
void coat_buffer_append(coat_buffer *buffer, const char *bytes, size_t length);
void coat_buffer_free(coat_buffer *buffer);

/* Frees the buffer if it has grown unusually large. */
void coat_buffer_trim(coat_buffer *buffer);

/* Add at most 15 parameters (a fixmap) between these calls. coat_request_end() returns the size
 * of the request, excluding its length prefix. */
void coat_request_begin(coat_buffer *out, uint32_t id, const char *method, size_t length);
void coat_notification_begin(coat_buffer *out, const char *method, size_t length);
size_t coat_request_end(coat_buffer *out);

/* NULL strings and false flags are omitted. */
void coat_put_string(coat_buffer *out, const char *name, const char *bytes, size_t length);
void coat_put_zstr(coat_buffer *out, const char *name, const zend_string *string);
void coat_put_flag(coat_buffer *out, const char *name, bool flag);
void coat_put_int(coat_buffer *out, const char *name, int64_t number);
void coat_put_value(coat_buffer *out, const char *name, zval *value);

/* Encodes a PHP array as the entire parameter map. If a value cannot be encoded, throws a
 * ValueError for argument arg_num and returns false. */
bool coat_put_array(coat_buffer *out, HashTable *params, uint32_t arg_num);

typedef enum { COAT_NONE, COAT_NIL, COAT_BOOL, COAT_INT, COAT_STRING, COAT_LIST, COAT_MAP } coat_type;

/* A read position in a received message. */
typedef struct {
	const unsigned char *pos;
	const unsigned char *end;
} coat_cursor;

typedef struct {
	coat_type type;
	int64_t number;    /* the value of an integer or boolean, otherwise the length */
	const char *bytes; /* string contents, not NUL-terminated */
} coat_value;

typedef struct {
	uint64_t id;
	bool failed;
	coat_cursor error; /* [code, message, details] if it failed, otherwise nil */
	coat_cursor result;
} coat_response;

/* Returns false unless the frame is a well-formed response. */
bool coat_parse_response(const char *frame, size_t length, coat_response *response);

/* Reads a scalar, or the header of a list or map. */
bool coat_read_value(coat_cursor *cursor, coat_value *value);

/* Advances past a value nested `depth` levels deep. Returns false if it is malformed. */
bool coat_skip_value(coat_cursor *cursor, int depth);

void coat_to_zval(coat_cursor *cursor, zval *value);

/* Returns a cursor at the value for `key`, or an empty cursor. */
coat_cursor coat_map_find(coat_cursor map, const char *key);

/* Returns the value for `key`, or a zero value of type COAT_NONE if it is missing or mistyped. */
coat_value coat_map_get(coat_cursor map, const char *key, coat_type type);

/* Copies the string for `key` into `text`, truncating it if necessary. */
void coat_map_copy_string(coat_cursor map, const char *key, char *text, size_t size);

#endif
