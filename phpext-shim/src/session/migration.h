/* Dual writes to a built-in save handler and coatcheck; see migration.c. */

#ifndef COATCHECK_MIGRATION_H
#define COATCHECK_MIGRATION_H

#include "src/session/session.h"

extern const ps_module coat_migration_module;

/* Registers the save handler during MINIT. */
zend_result coat_migration_startup(void);

/* Returns what is wrong with the migration's INI settings, which the caller must release, or NULL. */
zend_string *coat_check_migration_settings(void);

/* Reports whether session.save_path is a directory, and therefore part of coatcheck's namespace. */
bool coat_migrates_from_files(void);

/* Discards the stores that PHP did not close. It must not use the engine, which has shut down. */
void coat_migration_cleanup(void);

#endif
