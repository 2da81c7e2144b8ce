#include "src/save_path.h"
#include "php_coatcheck_compat.h"

/* The session.save_path that Debian and Ubuntu compile into PHP. */
#define COAT_DEFAULT_DIRECTORY "/var/lib/php/sessions"

/* Skips a leading "DIGITS;". */
static const char *coat_skip_files_option(const char *path)
{
	size_t digits = strspn(path, "0123456789");

	return digits > 0 && path[digits] == ';' ? path + digits + 1 : path;
}

/* Canonicalizes a path into resolved (MAXPATHLEN bytes), following symlinks in the part that
 * exists. Removing the obsolete directory therefore does not change the namespace. */
static bool coat_resolve_path(const char *path, char *resolved)
{
	char existing[MAXPATHLEN], joined[MAXPATHLEN];
	size_t length = strlcpy(existing, path, sizeof(existing));

	if (length >= sizeof(existing)) {
		return false;
	}
	while (!VCWD_REALPATH(length > 0 ? existing : "/", resolved)) {
		if (existing[0] != '/') {
			return false;
		}
		length = strrchr(existing, '/') - existing;
		existing[length] = '\0';
	}
	if (path[length] == '\0') {
		return true;
	}
	if (snprintf(joined, sizeof(joined), "%s%s/.", resolved, path + length) >= MAXPATHLEN) {
		return false;
	}
	return expand_filepath_with_mode(joined, resolved, NULL, 0, CWD_EXPAND) != NULL;
}

static bool coat_is_default_directory(const char *directory)
{
	char resolved[MAXPATHLEN];

	return coat_resolve_path(COAT_DEFAULT_DIRECTORY, resolved) && strcmp(directory, resolved) == 0;
}

bool coat_resolve_save_directory(const char *save_path, char directory[MAXPATHLEN])
{
	const char *path = coat_skip_files_option(coat_skip_files_option(save_path));

	if (*path == '\0') {
		path = COAT_INI_STRING("sys_temp_dir");
	}
	if (*path != '\0' && !coat_resolve_path(path, directory)) {
		return false;
	}
	if (*path == '\0' || coat_is_default_directory(directory)) {
		directory[0] = '\0';
	}
	return true;
}
