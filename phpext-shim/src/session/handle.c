#include "src/session/handle.h"
#include "php_coatcheck_compat.h"
#include "ext/hash/php_hash.h"
#include "ext/hash/php_hash_sha.h"

coat_handle coat_handle_of(const char *id, size_t length)
{
	static const unsigned char domain[] = "coatcheck-session:";
	unsigned char digest[32];
	PHP_SHA256_CTX context;
	coat_handle handle = {0};

	PHP_SHA256Init(&context);
	PHP_SHA256Update(&context, domain, sizeof(domain) - 1);
	PHP_SHA256Update(&context, (const unsigned char *)id, length);
	PHP_SHA256Final(digest, &context);
	zend_bin2hex(handle.text, digest, COAT_HANDLE_LENGTH / 2);
	return handle;
}
