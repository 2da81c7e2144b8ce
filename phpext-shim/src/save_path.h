/*
 * Derives the session namespace from a session.save_path in the format of the files handler. The
 * Composer client (SavePath.php) and the CLI (migrate/savepath.go) implement the same rule.
 */

#ifndef COATCHECK_SAVE_PATH_H
#define COATCHECK_SAVE_PATH_H

#include "src/settings.h"

/* Qualifies settings->prefix with the directory in "[DEPTH;[MODE;]]DIRECTORY", unless it is the
 * default directory. Returns false if the path is too long, or is relative and does not exist. */
bool coat_apply_save_directory(coat_settings *settings, const char *save_path);

#endif
