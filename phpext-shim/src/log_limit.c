#include "src/log_limit.h"
#include "src/client/connection.h"

#define COAT_LOG_INTERVAL_MS 10000

ZEND_TLS int64_t coat_silent_until_ms[COAT_LOG_KIND_COUNT];

bool coat_claim_log_line(coat_log_kind kind)
{
	int64_t now_ms = coat_now_ms();

	if (now_ms < coat_silent_until_ms[kind]) {
		return false;
	}
	coat_silent_until_ms[kind] = now_ms + COAT_LOG_INTERVAL_MS;
	return true;
}

void coat_reset_log_limits(void)
{
	memset(coat_silent_until_ms, 0, sizeof(coat_silent_until_ms));
}
