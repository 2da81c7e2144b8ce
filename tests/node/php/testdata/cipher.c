/*
 * Hooks sessions as Snuffleupagus does to encrypt them: it installs a copy of the save handler, in which
 * only read and write are replaced. update_timestamp therefore gets plain text.
 */

#include "php.h"
#include "ext/session/php_session.h"

static const ps_module *original;
static ps_module hooked;

static zend_string *invert_bits(const zend_string *input)
{
	zend_string *output = zend_string_init(ZSTR_VAL(input), ZSTR_LEN(input), false);

	for (size_t i = 0; i < ZSTR_LEN(output); i++) {
		ZSTR_VAL(output)[i] ^= 0xff;
	}
	return output;
}

PS_READ_FUNC(cipher)
{
	zend_string *stored;

	if (original->s_read(mod_data, key, &stored, maxlifetime) == FAILURE) {
		return FAILURE;
	}
	*val = invert_bits(stored);
	zend_string_release(stored);
	return SUCCESS;
}

PS_WRITE_FUNC(cipher)
{
	zend_string *stored = invert_bits(val);
	zend_result result = original->s_write(mod_data, key, stored, maxlifetime);

	zend_string_release(stored);
	return result;
}

PHP_RINIT_FUNCTION(cipher)
{
	original = PS(mod);
	hooked = *original;
	hooked.s_read = ps_read_cipher;
	hooked.s_write = ps_write_cipher;
	PS(mod) = &hooked;
	return SUCCESS;
}

zend_module_entry cipher_module_entry = {
	STANDARD_MODULE_HEADER, "cipher", NULL, NULL, NULL, PHP_RINIT(cipher), NULL, NULL, "1", STANDARD_MODULE_PROPERTIES};

ZEND_GET_MODULE(cipher)
