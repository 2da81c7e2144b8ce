#include "src/platform.h"
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

_Static_assert(COAT_SOCKET_MAX + 1 == sizeof(((struct sockaddr_un *)0)->sun_path), "unsupported system");

/* Older SDKs do not declare it, although their kernels implement it. */
#if defined(__APPLE__) && !defined(F_OFD_SETLK)
#define F_OFD_SETLK 90
#endif

bool coat_set_byte_lock(int fd, off_t offset, short type)
{
	struct flock byte = {.l_type = type, .l_whence = SEEK_SET, .l_start = offset, .l_len = 1};

	return fcntl(fd, F_OFD_SETLK, &byte) == 0;
}

/* Closes the socket and returns -1. A connection that is still in progress has timed out. */
static int coat_abort_connect(int fd)
{
	int cause = errno == EINPROGRESS ? ETIMEDOUT : errno;

	close(fd);
	errno = cause;
	return -1;
}

#if COAT_NATIVE

static bool coat_set_timeout(int fd, int option, int timeout_ms)
{
	struct timeval timeout = {.tv_sec = timeout_ms / 1000, .tv_usec = timeout_ms % 1000 * 1000};

	return timeout_ms == 0 || setsockopt(fd, SOL_SOCKET, option, &timeout, sizeof(timeout)) == 0;
}

int coat_connect(const struct sockaddr *address, socklen_t length, int connect_timeout_ms, int receive_timeout_ms)
{
	int fd = socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);

	if (fd < 0) {
		return -1;
	}
	if (!coat_set_timeout(fd, SO_RCVTIMEO, receive_timeout_ms) ||
		!coat_set_timeout(fd, SO_SNDTIMEO, connect_timeout_ms) || connect(fd, address, length) != 0) {
		return coat_abort_connect(fd);
	}
	return fd;
}

bool coat_is_peer_closed(int fd)
{
	struct pollfd hang_up = {.fd = fd, .events = POLLRDHUP};

	return poll(&hang_up, 1, 0) != 0;
}

void coat_adopt_received_fd(int fd)
{
}

bool coat_is_size_sealed(int fd)
{
	int seals = fcntl(fd, F_GET_SEALS);

	return seals >= 0 && (seals & F_SEAL_SHRINK);
}

/* glibc unregisters the handler when it unloads the library, and musl never unloads one. */
bool coat_register_fork_handler(void (*handler)(void))
{
	return pthread_atfork(NULL, NULL, handler) == 0;
}

#else

/* Waits for a connection that is in progress. Sets errno if it fails. */
static bool coat_await_connection(int fd, int timeout_ms)
{
	struct pollfd writable = {.fd = fd, .events = POLLOUT};
	int ready = poll(&writable, 1, timeout_ms);
	int cause = ETIMEDOUT;
	socklen_t size = sizeof(cause);

	if (ready < 0 || (ready > 0 && getsockopt(fd, SOL_SOCKET, SO_ERROR, &cause, &size) != 0)) {
		return false;
	}
	errno = cause;
	return cause == 0;
}

/* The socket is non-blocking, because macOS ignores SO_SNDTIMEO in connect(), and blocks on a full
 * buffer in send() despite MSG_DONTWAIT. */
int coat_connect(const struct sockaddr *address, socklen_t length, int connect_timeout_ms, int receive_timeout_ms)
{
	int fd = socket(address->sa_family, SOCK_STREAM, 0);

	if (fd < 0) {
		return -1;
	}
	if (fcntl(fd, F_SETFD, FD_CLOEXEC) != 0 || fcntl(fd, F_SETFL, O_NONBLOCK) != 0) {
		return coat_abort_connect(fd);
	}
	if (connect(fd, address, length) != 0 && (errno != EINPROGRESS || !coat_await_connection(fd, connect_timeout_ms))) {
		return coat_abort_connect(fd);
	}
	return fd;
}

/* macOS reports POLLHUP only if some other event is requested. */
bool coat_is_peer_closed(int fd)
{
	struct pollfd input = {.fd = fd, .events = POLLIN};

	return poll(&input, 1, 0) < 0 || (input.revents & ~POLLIN) != 0;
}

void coat_adopt_received_fd(int fd)
{
	fcntl(fd, F_SETFD, FD_CLOEXEC); /* cannot fail on an open descriptor */
}

bool coat_is_size_sealed(int fd)
{
	return false;
}

/* macOS would call the handler even after its code was unmapped, so keep the library loaded. */
bool coat_register_fork_handler(void (*handler)(void))
{
	Dl_info library;

	if (dladdr((void *)handler, &library) != 0) {
		/* Fails only if the extension is part of the executable. */
		(void)dlopen(library.dli_fname, RTLD_LAZY | RTLD_LOCAL | RTLD_NOLOAD | RTLD_NODELETE);
	}
	return pthread_atfork(NULL, NULL, handler) == 0;
}

#endif
