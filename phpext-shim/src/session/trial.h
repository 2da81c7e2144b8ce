/*
 * In the trial stage of a migration, a request gives up on coatcheck rather than delay a visitor, and
 * does not wait for the same thing twice. It starts afresh after the end of the request or, in a
 * worker that does not announce those, after ten seconds.
 */

#ifndef COATCHECK_TRIAL_H
#define COATCHECK_TRIAL_H

#include "src/client/client.h"

/* Limits the timeouts, and turns off waiting for locks; see coat_trial_lock_wait_ms(). */
void coat_trial_apply(coat_settings *settings);

/* Like coat_batch_execute(), but waits for no restart. After one request has had no usable response,
 * the next ones fail immediately. */
bool coat_trial_execute(coat_batch *batch);

/* Returns how long to wait for a lock that is known to be held. */
zend_long coat_trial_lock_wait_ms(void);

bool coat_trial_has_given_up_on_locks(void);
void coat_trial_give_up_on_locks(void);

/* Lets the next PHP request wait again. */
void coat_trial_reset(void);

#endif
