/*
 * Converts the arguments of an ephpm_kv_* function into the parameters of a request. Parsing comes
 * first and as a whole, because it can run PHP code, and because an invalid array must write nothing.
 */

#ifndef COATCHECK_EPHPM_ARGUMENTS_H
#define COATCHECK_EPHPM_ARGUMENTS_H

#include "src/client/message.h"

#define COAT_EPHPM_MAX_PARAMS 4

typedef enum {
	COAT_ARG_STRING,
	COAT_ARG_STRING_OR_NULL,
	COAT_ARG_INT,
	COAT_ARG_CURSOR,        /* an integer; a negative one is an error */
	COAT_ARG_COUNT,         /* an integer, which is raised to 1 */
	COAT_ARG_TTL,           /* seconds; 0 or less for none */
	COAT_ARG_STRICT_TTL,    /* the same, but a negative one is an error */
	COAT_ARG_TTL_OR_KEEP,   /* the same, but -1 keeps the current one */
	COAT_ARG_NAMES,         /* an array of strings and integers */
	COAT_ARG_NAMES_OR_NAME, /* the same, or one string */
	COAT_ARG_PAIRS,         /* an array, whose values become the parameter "values" */
	COAT_ARG_PAIRS_OR_PAIR, /* the same, or two strings in consecutive arguments */
} coat_ephpm_kind;

/* Describes the argument at the same position. */
typedef struct {
	const char *name; /* in the protocol; NULL ends the list */
	coat_ephpm_kind kind;
	zend_long absent; /* the value of an integer that is not passed */
} coat_ephpm_param;

typedef struct {
	uint32_t count;
	const char *names[COAT_EPHPM_MAX_PARAMS];
	zval values[COAT_EPHPM_MAX_PARAMS];
} coat_ephpm_arguments;

/* On failure, it has thrown or warned. Either way, the caller must call coat_ephpm_free(). */
zend_result coat_ephpm_parse(
	zend_execute_data *execute_data, const coat_ephpm_param *params, coat_ephpm_arguments *arguments);
void coat_ephpm_put(coat_buffer *out, coat_ephpm_arguments *arguments);
void coat_ephpm_free(coat_ephpm_arguments *arguments);

#endif
