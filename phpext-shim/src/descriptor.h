/* File descriptors that the daemon passes with SCM_RIGHTS. */

#ifndef COATCHECK_DESCRIPTOR_H
#define COATCHECK_DESCRIPTOR_H

#include <sys/types.h>

/* Closes the descriptor unless it is -1, and sets it to -1. */
void coat_close_fd(int *fd);

/* Like recv(), but a descriptor that arrives replaces *fd. */
ssize_t coat_recv_with_fd(int socket, void *bytes, size_t size, int flags, int *fd);

#endif
