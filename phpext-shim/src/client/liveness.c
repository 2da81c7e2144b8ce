#include "src/client/liveness.h"
#include "src/descriptor.h"
#include "src/platform.h"
#include <fcntl.h>

void coat_liveness_init(coat_liveness *liveness)
{
	*liveness = (coat_liveness){.fd = -1, .received_fd = -1};
}

static bool coat_lock_byte_if_needed(coat_liveness *liveness)
{
	if (liveness->fd < 0 || !liveness->locks || liveness->state != COAT_LIVENESS_UNLOCKED) {
		return true;
	}
	if (!coat_set_byte_lock(liveness->fd, liveness->offset, F_RDLCK)) {
		coat_close_fd(&liveness->fd);
		liveness->state = COAT_LIVENESS_DISABLED;
		return false;
	}
	liveness->state = COAT_LIVENESS_LOCKED;
	return true;
}

static void coat_mark_unlocked(coat_liveness *liveness)
{
	if (liveness->state == COAT_LIVENESS_LOCKED) {
		liveness->state = COAT_LIVENESS_UNLOCKED;
	}
}

bool coat_liveness_adopt(coat_liveness *liveness, int64_t offset)
{
	int previous_fd = liveness->fd;
	bool succeeded;

	liveness->fd = liveness->received_fd;
	liveness->received_fd = -1;
	liveness->is_inherited = offset != 0 && offset == liveness->offset;
	liveness->offset = offset;
	coat_mark_unlocked(liveness);
	if (offset <= 0) {
		coat_close_fd(&liveness->fd);
	}
	succeeded = coat_lock_byte_if_needed(liveness);
	coat_close_fd(&previous_fd); /* only now, so that the byte is never left unlocked */
	if (offset != 0 && liveness->fd < 0) {
		liveness->state = COAT_LIVENESS_DISABLED;
		return false;
	}
	return succeeded;
}

bool coat_liveness_acquire(coat_liveness *liveness, unsigned locks)
{
	liveness->locks |= locks;
	return coat_lock_byte_if_needed(liveness);
}

void coat_liveness_release(coat_liveness *liveness, unsigned locks)
{
	liveness->locks &= ~locks;
	if (!liveness->locks && liveness->state == COAT_LIVENESS_LOCKED) {
		coat_set_byte_lock(liveness->fd, liveness->offset, F_UNLCK);
		coat_mark_unlocked(liveness);
	}
}

void coat_liveness_close(coat_liveness *liveness)
{
	coat_close_fd(&liveness->fd);
	coat_close_fd(&liveness->received_fd);
	liveness->offset = 0;
	liveness->is_inherited = false;
	liveness->locks = 0;
	coat_mark_unlocked(liveness);
}
