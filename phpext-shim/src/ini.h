/*
 * Validates the coatcheck.* directives. PHP drops the warning about a value in a php-fpm pool, so
 * errors in the configuration are recorded, logged once by each worker, and read by coatcheck doctor.
 *
 * An invalid value leaves the previous one in effect, except for socket and prefix: the previous one
 * would select someone else's data. Those are kept as they were typed, and fail on use.
 */

#ifndef COATCHECK_INI_H
#define COATCHECK_INI_H

#include "php.h"

typedef struct coat_ini_error coat_ini_error;

ZEND_INI_MH(coat_on_update_setting);

/* Records the coatcheck.* names in php.ini that are not registered. */
void coat_check_ini_names(void);

/* Logs the errors that this worker has not logged yet. */
void coat_log_ini_errors(void);

void coat_ini_errors_free(coat_ini_error *errors);

#endif
