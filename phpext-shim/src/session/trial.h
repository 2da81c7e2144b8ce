/*
 * In the trial stage of a migration, a request gives up on coatcheck rather than delay a visitor. It
 * waits for no lock, and after an outage its worker leaves the daemon alone for ten seconds.
 */

#ifndef COATCHECK_TRIAL_H
#define COATCHECK_TRIAL_H

#include "src/client/client.h"

/* Marks the settings as those of a trial, and turns off waiting for locks. */
void coat_trial_apply(coat_settings *settings);

/* Like coat_batch_execute(), but waits at most 50 ms, and for no restart. A request without a usable
 * response logs that and starts a pause, during which the next ones fail immediately. */
bool coat_trial_execute(coat_batch *batch);

bool coat_trial_is_paused(void);

#endif
