/*
 * A session's label is the value that coatcheck.label_key names in $_SESSION, typically a user ID.
 * It is read from the variables rather than from the encoded data, which a wrapping handler may
 * have encrypted. Coatcheck\Client\SessionLabel implements the same rules.
 */

#ifndef COATCHECK_LABEL_H
#define COATCHECK_LABEL_H

#include "php.h"

/* Returns the label of the current session variables, which is empty unless the value at key_path
 * is a string or an integer other than zero. The caller must release it. Runs no PHP code. */
zend_string *coat_read_label(const char *key_path);

#endif
