/*
 * Derives the session namespace from a session.save_path in the format of the files handler. The
 * Composer client (SavePath.php) and the CLI (migrate/savepath.go) implement the same rule.
 */

#ifndef COATCHECK_SAVE_PATH_H
#define COATCHECK_SAVE_PATH_H

#include "php.h"

/* Sets `directory` to the canonical path in "[DEPTH;[MODE;]]DIRECTORY", or to "" for the default
 * directory. Returns false if the path is too long, or is relative and does not exist. */
bool coat_resolve_save_directory(const char *save_path, char directory[MAXPATHLEN]);

#endif
