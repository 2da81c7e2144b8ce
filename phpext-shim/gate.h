/*
 * Admission tickets of the gate (docs/guides/gate.md).
 *
 * A claim is a dedicated connection to the gate; closing it returns the ticket. Nothing is read
 * from it, so a claim costs no round trip and does not wait for an unresponsive daemon.
 */

#ifndef COATCHECK_GATE_H
#define COATCHECK_GATE_H

#include "php.h"

typedef struct {
	pid_t pid; /* the process that claimed the ticket; 0 if none */
	int fd;
} coat_gate_claim;

/* Claims the ticket that the web server passed with the current request, if any. Failures are
 * logged and never affect the request. */
void coat_gate_claim_request_ticket(void);

/* Returns the claimed ticket, if any. Safe to call after the engine has shut down. */
void coat_gate_release_ticket(void);

#endif
