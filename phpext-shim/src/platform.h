/*
 * Everything that depends on the operating system. It does not depend on PHP.
 *
 * The native implementation uses features that only Linux has. The portable one replaces them with
 * POSIX, and --enable-coatcheck-portable selects it on Linux too, so that it can be tested there.
 */

#ifndef COATCHECK_PLATFORM_H
#define COATCHECK_PLATFORM_H

#include <stdbool.h>
#include <sys/socket.h>
#include <sys/types.h>

#if defined(__linux__) && !defined(COAT_PORTABLE)
#define COAT_NATIVE 1
#define COAT_MSG_CLOEXEC MSG_CMSG_CLOEXEC
#else
#define COAT_NATIVE 0
#define COAT_MSG_CLOEXEC 0
#endif

/* COAT_SOCKET_MAX is the length of sun_path without the terminator. COAT_UPTIME_CLOCK advances
 * while the machine is suspended. */
#ifdef __APPLE__
#define COAT_SOCKET_MAX 103
#define COAT_UPTIME_CLOCK CLOCK_MONOTONIC_RAW
#else
#define COAT_SOCKET_MAX 107
#define COAT_UPTIME_CLOCK CLOCK_BOOTTIME
#endif

#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
#define COAT_FROM_LITTLE_ENDIAN(word) (word)
#else
#define COAT_FROM_LITTLE_ENDIAN(word) __builtin_bswap64(word)
#endif

/* Returns a close-on-exec stream socket, or -1 with errno set. send() with MSG_DONTWAIT never blocks
 * on it. If COAT_NATIVE, recv() blocks for up to receive_timeout_ms (0 is forever), and signals do
 * not restart it, so max_execution_time can interrupt it. Otherwise it never blocks. */
int coat_connect(const struct sockaddr *address, socklen_t length, int connect_timeout_ms, int receive_timeout_ms);

/* Reports whether the peer of a Unix socket has closed it, even if input remains. It also returns
 * true if that cannot be determined. */
bool coat_is_peer_closed(int fd);

/* Ensures that a descriptor that was received with COAT_MSG_CLOEXEC is closed on exec. */
void coat_adopt_received_fd(int fd);

/* Reports whether a file can never shrink. */
bool coat_is_size_sealed(int fd);

/* Runs the handler in the child after each fork(), possibly even after the module is unloaded. */
bool coat_register_fork_handler(void (*handler)(void));

/* Sets a lock of the given type on one byte. It belongs to the open file description. */
bool coat_set_byte_lock(int fd, off_t offset, short type);

#endif
