#include "src/descriptor.h"
#include "src/platform.h"
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

void coat_close_fd(int *fd)
{
	if (*fd >= 0) {
		close(*fd);
	}
	*fd = -1;
}

ssize_t coat_recv_with_fd(int socket, void *bytes, size_t size, int flags, int *fd)
{
	union {
		struct cmsghdr header;
		char bytes[CMSG_SPACE(sizeof(int))];
	} control;
	struct iovec iov = {bytes, size};
	struct msghdr message = {
		.msg_iov = &iov,
		.msg_iovlen = 1,
		.msg_control = &control,
		.msg_controllen = CMSG_LEN(sizeof(int)), /* CMSG_SPACE would admit a second descriptor */
	};
	ssize_t received = recvmsg(socket, &message, COAT_MSG_CLOEXEC | flags);
	struct cmsghdr *header = received > 0 ? CMSG_FIRSTHDR(&message) : NULL;

	if (header && header->cmsg_level == SOL_SOCKET && header->cmsg_type == SCM_RIGHTS) {
		coat_close_fd(fd);
		memcpy(fd, CMSG_DATA(header), sizeof(int));
		coat_adopt_received_fd(*fd);
	}
	return received;
}
