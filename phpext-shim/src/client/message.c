#include "src/client/message.h"
#include <arpa/inet.h>

#define COAT_MAX_IDLE_BUFFER (256 * 1024)

void coat_buffer_reserve(coat_buffer *buffer, size_t extra)
{
	size_t required = buffer->length + extra;
	size_t capacity = buffer->capacity ? buffer->capacity : 4096;

	if (required <= buffer->capacity) {
		return;
	}
	while (capacity < required) {
		capacity *= 2;
	}
	buffer->data = perealloc(buffer->data, capacity, 1);
	buffer->capacity = capacity;
}

void coat_buffer_free(coat_buffer *buffer)
{
	if (buffer->data) {
		pefree(buffer->data, 1);
	}
	memset(buffer, 0, sizeof(*buffer));
}

void coat_buffer_trim(coat_buffer *buffer)
{
	if (buffer->capacity > COAT_MAX_IDLE_BUFFER) {
		coat_buffer_free(buffer);
	}
}

void coat_buffer_append(coat_buffer *buffer, const char *bytes, size_t length)
{
	coat_buffer_reserve(buffer, length);
	memcpy(buffer->data + buffer->length, bytes, length);
	buffer->length += length;
}

/* MessagePack format bytes. A "fix" format has the value or length in its low bits. */
enum {
	COAT_FORMAT_FIXMAP = 0x80,
	COAT_FORMAT_FIXARRAY = 0x90,
	COAT_FORMAT_FIXSTR = 0xa0,
	COAT_FORMAT_NIL = 0xc0,
	COAT_FORMAT_FALSE = 0xc2,
	COAT_FORMAT_TRUE = 0xc3,
	COAT_FORMAT_FLOAT64 = 0xcb,
	COAT_FORMAT_UINT8 = 0xcc,
	COAT_FORMAT_UINT16 = 0xcd,
	COAT_FORMAT_UINT32 = 0xce,
	COAT_FORMAT_UINT64 = 0xcf,
	COAT_FORMAT_INT8 = 0xd0,
	COAT_FORMAT_INT16 = 0xd1,
	COAT_FORMAT_INT32 = 0xd2,
	COAT_FORMAT_INT64 = 0xd3,
	COAT_FORMAT_STR8 = 0xd9,
	COAT_FORMAT_STR16 = 0xda,
	COAT_FORMAT_STR32 = 0xdb,
	COAT_FORMAT_ARRAY16 = 0xdc,
	COAT_FORMAT_ARRAY32 = 0xdd,
	COAT_FORMAT_MAP16 = 0xde,
	COAT_FORMAT_MAP32 = 0xdf,
};

/* The first element of a message. */
enum { COAT_MESSAGE_REQUEST, COAT_MESSAGE_RESPONSE, COAT_MESSAGE_NOTIFICATION };

/* Writes a format byte, followed by the low `width` bytes of `number` in big-endian order. */
static void coat_pack_field(coat_buffer *out, unsigned char format, uint64_t number, size_t width)
{
	coat_buffer_reserve(out, 1 + width);
	out->data[out->length++] = (char)format;
	for (size_t remaining = width; remaining > 0; remaining--) {
		out->data[out->length++] = (char)(number >> 8 * (remaining - 1));
	}
}

static void coat_pack_byte(coat_buffer *out, unsigned char byte)
{
	coat_pack_field(out, byte, 0, 0);
}

static void coat_pack_int(coat_buffer *out, int64_t number)
{
	if (number > UINT32_MAX) {
		coat_pack_field(out, COAT_FORMAT_UINT64, number, 8);
	} else if (number > UINT16_MAX) {
		coat_pack_field(out, COAT_FORMAT_UINT32, number, 4);
	} else if (number > UINT8_MAX) {
		coat_pack_field(out, COAT_FORMAT_UINT16, number, 2);
	} else if (number > INT8_MAX) {
		coat_pack_field(out, COAT_FORMAT_UINT8, number, 1);
	} else if (number >= -32) { /* fixint */
		coat_pack_byte(out, (unsigned char)number);
	} else if (number >= INT8_MIN) {
		coat_pack_field(out, COAT_FORMAT_INT8, number, 1);
	} else if (number >= INT16_MIN) {
		coat_pack_field(out, COAT_FORMAT_INT16, number, 2);
	} else if (number >= INT32_MIN) {
		coat_pack_field(out, COAT_FORMAT_INT32, number, 4);
	} else {
		coat_pack_field(out, COAT_FORMAT_INT64, number, 8);
	}
}

static void coat_pack_double(coat_buffer *out, double number)
{
	uint64_t bits;

	memcpy(&bits, &number, sizeof(bits));
	coat_pack_field(out, COAT_FORMAT_FLOAT64, bits, sizeof(bits));
}

static void coat_pack_string(coat_buffer *out, const char *bytes, size_t length)
{
	if (length < 32) {
		coat_pack_byte(out, COAT_FORMAT_FIXSTR | length);
	} else if (length <= UINT8_MAX) {
		coat_pack_field(out, COAT_FORMAT_STR8, length, 1);
	} else if (length <= UINT16_MAX) {
		coat_pack_field(out, COAT_FORMAT_STR16, length, 2);
	} else {
		coat_pack_field(out, COAT_FORMAT_STR32, length, 4);
	}
	coat_buffer_append(out, bytes, length);
}

static void coat_pack_container_header(coat_buffer *out, bool is_list, uint32_t count)
{
	if (count < 16) {
		coat_pack_byte(out, (is_list ? COAT_FORMAT_FIXARRAY : COAT_FORMAT_FIXMAP) | count);
	} else if (count <= UINT16_MAX) {
		coat_pack_field(out, is_list ? COAT_FORMAT_ARRAY16 : COAT_FORMAT_MAP16, count, 2);
	} else {
		coat_pack_field(out, is_list ? COAT_FORMAT_ARRAY32 : COAT_FORMAT_MAP32, count, 4);
	}
}

/* Leaves room for the length prefix, which coat_request_end() fills in. */
static void coat_frame_begin(coat_buffer *out)
{
	coat_buffer_reserve(out, sizeof(uint32_t));
	out->frame = out->length;
	out->length += sizeof(uint32_t);
}

static void coat_params_begin(coat_buffer *out, const char *method, size_t length)
{
	coat_pack_string(out, method, length);
	out->params = out->length;
	coat_pack_byte(out, COAT_FORMAT_FIXMAP);
}

void coat_request_begin(coat_buffer *out, uint32_t id, const char *method, size_t length)
{
	coat_frame_begin(out);
	coat_pack_byte(out, COAT_FORMAT_FIXARRAY | 4);
	coat_pack_int(out, COAT_MESSAGE_REQUEST);
	coat_pack_int(out, id);
	coat_params_begin(out, method, length);
}

void coat_notification_begin(coat_buffer *out, const char *method, size_t length)
{
	coat_frame_begin(out);
	coat_pack_byte(out, COAT_FORMAT_FIXARRAY | 3);
	coat_pack_int(out, COAT_MESSAGE_NOTIFICATION);
	coat_params_begin(out, method, length);
}

size_t coat_request_end(coat_buffer *out)
{
	size_t size = out->length - out->frame - 4;
	uint32_t length = htonl((uint32_t)size); /* oversized requests are rejected before sending */

	memcpy(out->data + out->frame, &length, sizeof(length));
	return size;
}

/* Writes a parameter name and increments the count in the fixmap header. */
static void coat_put_name(coat_buffer *out, const char *name)
{
	out->data[out->params]++;
	coat_pack_string(out, name, strlen(name));
}

void coat_put_string(coat_buffer *out, const char *name, const char *bytes, size_t length)
{
	if (bytes) {
		coat_put_name(out, name);
		coat_pack_string(out, bytes, length);
	}
}

void coat_put_zstr(coat_buffer *out, const char *name, const zend_string *string)
{
	if (string) {
		coat_put_string(out, name, ZSTR_VAL(string), ZSTR_LEN(string));
	}
}

void coat_put_int(coat_buffer *out, const char *name, int64_t number)
{
	coat_put_name(out, name);
	coat_pack_int(out, number);
}

void coat_put_flag(coat_buffer *out, const char *name, bool flag)
{
	if (flag) {
		coat_put_name(out, name);
		coat_pack_byte(out, COAT_FORMAT_TRUE);
	}
}

static bool coat_pack_zval(coat_buffer *out, zval *value, int depth, uint32_t arg_num);

/* `depth` is the nesting level of the array; the message itself is level 1. */
static bool coat_pack_array(coat_buffer *out, HashTable *array, bool is_list, int depth, uint32_t arg_num)
{
	zend_string *key;
	zend_ulong index;
	zval *value;

	if (depth > COAT_MAX_DEPTH) {
		zend_argument_value_error(arg_num, "must not nest arrays more than %d levels deep", COAT_MAX_DEPTH - 2);
		return false;
	}
	coat_pack_container_header(out, is_list, zend_hash_num_elements(array));
	ZEND_HASH_FOREACH_KEY_VAL(array, index, key, value) {
		char digits[MAX_LENGTH_OF_LONG];

		if (key) {
			coat_pack_string(out, ZSTR_VAL(key), ZSTR_LEN(key));
		} else if (!is_list) {
			int length = snprintf(digits, sizeof(digits), ZEND_LONG_FMT, (zend_long)index);

			coat_pack_string(out, digits, length);
		}
		if (!coat_pack_zval(out, value, depth + 1, arg_num)) {
			return false;
		}
	}
	ZEND_HASH_FOREACH_END();
	return true;
}

static bool coat_pack_zval(coat_buffer *out, zval *value, int depth, uint32_t arg_num)
{
	ZVAL_DEREF(value);
	switch (Z_TYPE_P(value)) {
		case IS_NULL:
			coat_pack_byte(out, COAT_FORMAT_NIL);
			return true;
		case IS_FALSE:
			coat_pack_byte(out, COAT_FORMAT_FALSE);
			return true;
		case IS_TRUE:
			coat_pack_byte(out, COAT_FORMAT_TRUE);
			return true;
		case IS_LONG:
			coat_pack_int(out, Z_LVAL_P(value));
			return true;
		case IS_DOUBLE:
			coat_pack_double(out, Z_DVAL_P(value));
			return true;
		case IS_STRING:
			coat_pack_string(out, Z_STRVAL_P(value), Z_STRLEN_P(value));
			return true;
		case IS_ARRAY:
			return coat_pack_array(out, Z_ARRVAL_P(value), zend_array_is_list(Z_ARRVAL_P(value)), depth, arg_num);
		default:
			zend_argument_value_error(arg_num, "must contain only null, bool, int, float, string and array, %s given",
				zend_zval_type_name(value));
			return false;
	}
}

void coat_put_value(coat_buffer *out, const char *name, zval *value)
{
	coat_put_name(out, name);
	coat_pack_zval(out, value, 3, 0);
}

bool coat_put_array(coat_buffer *out, HashTable *params, uint32_t arg_num)
{
	out->length = out->params;
	return coat_pack_array(out, params, false, 2, arg_num);
}

/* The type of each format byte from 0xc0 to 0xdf, and the width of its value or length field.
 * Floats and extension types, which the daemon never sends, map to COAT_NONE. */
/* clang-format off */
static const unsigned char coat_formats[32][2] = {
	[0x00] = {COAT_NIL, 0},
	[0x02] = {COAT_BOOL, 0}, {COAT_BOOL, 0},
	[0x04] = {COAT_STRING, 1}, {COAT_STRING, 2}, {COAT_STRING, 4},
	[0x0c] = {COAT_INT, 1}, {COAT_INT, 2}, {COAT_INT, 4}, {COAT_INT, 8},
	[0x10] = {COAT_INT, 1}, {COAT_INT, 2}, {COAT_INT, 4}, {COAT_INT, 8},
	[0x19] = {COAT_STRING, 1}, {COAT_STRING, 2}, {COAT_STRING, 4},
	[0x1c] = {COAT_LIST, 2}, {COAT_LIST, 4}, {COAT_MAP, 2}, {COAT_MAP, 4},
};
/* clang-format on */

bool coat_read_value(coat_cursor *cursor, coat_value *value)
{
	unsigned char first;
	uint64_t number = 0;
	int width = 0;

	if (cursor->pos == cursor->end) {
		return false;
	}
	first = *cursor->pos++;
	if (first <= 0x7f || first >= 0xe0) { /* fixint */
		*value = (coat_value){COAT_INT, (signed char)first, NULL};
	} else if (first <= 0x9f) { /* fixmap or fixarray */
		*value = (coat_value){first <= 0x8f ? COAT_MAP : COAT_LIST, first & 0x0f, NULL};
	} else if (first <= 0xbf) {
		*value = (coat_value){COAT_STRING, first & 0x1f, NULL};
	} else {
		*value = (coat_value){coat_formats[first - 0xc0][0], first == 0xc3, NULL};
		width = coat_formats[first - 0xc0][1];
	}
	if (value->type == COAT_NONE || cursor->end - cursor->pos < width) {
		return false;
	}
	for (int i = 0; i < width; i++) {
		number = number << 8 | *cursor->pos++;
	}
	if (first >= 0xd0 && first <= 0xd3) { /* sign-extend */
		value->number = (int64_t)(number << (64 - 8 * width)) >> (64 - 8 * width);
	} else if (width > 0) {
		value->number = (int64_t)number;
	}
	if (value->type == COAT_STRING) {
		value->bytes = (const char *)cursor->pos;
		if (value->number > cursor->end - cursor->pos) {
			return false;
		}
		cursor->pos += value->number;
	}
	return true;
}

bool coat_skip_value(coat_cursor *cursor, int depth)
{
	coat_value value, key;

	if (!coat_read_value(cursor, &value)) {
		return false;
	}
	if (value.type != COAT_LIST && value.type != COAT_MAP) {
		return true;
	}
	if (depth >= COAT_MAX_DEPTH) {
		return false;
	}
	while (value.number-- > 0) {
		if (value.type == COAT_MAP && (!coat_read_value(cursor, &key) || key.type != COAT_STRING)) {
			return false;
		}
		if (!coat_skip_value(cursor, depth + 1)) {
			return false;
		}
	}
	return true;
}

bool coat_parse_response(const char *frame, size_t length, coat_response *response)
{
	static const char header[] = {(char)(COAT_FORMAT_FIXARRAY | 4), COAT_MESSAGE_RESPONSE};
	coat_cursor cursor = {(const unsigned char *)frame + sizeof(header), (const unsigned char *)frame + length};
	coat_value id;

	if (length < sizeof(header) || memcmp(frame, header, sizeof(header)) != 0 || !coat_read_value(&cursor, &id) ||
		id.type != COAT_INT) {
		return false;
	}
	response->id = (uint64_t)id.number;
	response->error = cursor;
	if (!coat_skip_value(&cursor, 1)) {
		return false;
	}
	response->failed = *response->error.pos != COAT_FORMAT_NIL;
	response->result = cursor;
	return coat_skip_value(&cursor, 1) && cursor.pos == cursor.end;
}

static void coat_items_to_zval(coat_cursor *cursor, const coat_value *items, zval *array)
{
	coat_value key;
	zval item;

	array_init_size(array, (uint32_t)items->number);
	for (int64_t i = 0; i < items->number; i++) {
		if (items->type == COAT_LIST) {
			coat_to_zval(cursor, &item);
			zend_hash_next_index_insert_new(Z_ARRVAL_P(array), &item);
		} else {
			coat_read_value(cursor, &key);
			coat_to_zval(cursor, &item);
			zend_symtable_str_update(Z_ARRVAL_P(array), key.bytes, (size_t)key.number, &item);
		}
	}
}

void coat_to_zval(coat_cursor *cursor, zval *value)
{
	coat_value read = {COAT_NONE, 0, NULL};

	coat_read_value(cursor, &read);
	switch (read.type) {
		case COAT_BOOL:
			ZVAL_BOOL(value, read.number);
			break;
		case COAT_INT:
			ZVAL_LONG(value, (zend_long)read.number);
			break;
		case COAT_STRING:
			ZVAL_STR(value, zend_string_init_fast(read.bytes, (size_t)read.number));
			break;
		case COAT_LIST:
		case COAT_MAP:
			coat_items_to_zval(cursor, &read, value);
			break;
		default:
			ZVAL_NULL(value);
			break;
	}
}

coat_cursor coat_map_find(coat_cursor map, const char *key)
{
	size_t length = strlen(key);
	coat_value header, name;

	if (coat_read_value(&map, &header) && header.type == COAT_MAP) {
		while (header.number-- > 0 && coat_read_value(&map, &name)) {
			if ((size_t)name.number == length && memcmp(name.bytes, key, length) == 0) {
				return map;
			}
			coat_skip_value(&map, 1);
		}
	}
	return (coat_cursor){NULL, NULL};
}

coat_value coat_map_get(coat_cursor map, const char *key, coat_type type)
{
	coat_cursor cursor = coat_map_find(map, key);
	coat_value value;

	return coat_read_value(&cursor, &value) && value.type == type ? value : (coat_value){COAT_NONE, 0, ""};
}

void coat_map_copy_string(coat_cursor map, const char *key, char *text, size_t size)
{
	coat_value value = coat_map_get(map, key, COAT_STRING);

	snprintf(text, size, "%.*s", (int)MIN((size_t)value.number, size), value.bytes);
}
