package migrate

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// defaultDirectory is the session.save_path that Debian and Ubuntu compile into PHP.
const defaultDirectory = "/var/lib/php/sessions"

// filesOptions matches the "DEPTH;" or "DEPTH;MODE;" before a directory.
var filesOptions = regexp.MustCompile(`^([0-9]+;){1,2}`)

// SessionPrefix returns the prefix that PHP uses with the given session.save_path and
// coatcheck.prefix. A URL selects no directory. A relative directory is resolved against the
// working directory and must exist.
//
// The extension (save_path.c) and the Composer client (SavePath.php) implement the same rule.
func SessionPrefix(savePath, prefix string) (string, error) {
	return derivePrefix(savePath, prefix, filepath.EvalSymlinks)
}

// TrustedSessionPrefix is like SessionPrefix, but returns an error if a site's symbolic link would
// make root select the namespace of another site.
func TrustedSessionPrefix(savePath, prefix string) (string, error) {
	if os.Geteuid() != 0 {
		return SessionPrefix(savePath, prefix)
	}
	return derivePrefix(savePath, prefix, func(path string) (string, error) {
		dir, err := fsutil.Open(path)
		if err != nil {
			return "", err
		}
		return dir.Name(), dir.Close()
	})
}

func derivePrefix(savePath, prefix string, followLinks func(string) (string, error)) (string, error) {
	directory := filesOptions.ReplaceAllString(savePath, "")
	if directory == "" || strings.Contains(directory, "://") {
		return prefix, nil
	}
	if !filepath.IsAbs(directory) {
		if _, err := os.Stat(directory); err != nil {
			return "", fmt.Errorf("resolve the session directory: %w", err)
		}
		cwd, err := os.Getwd()
		if err != nil {
			return "", fmt.Errorf("resolve the session directory %s: %w", directory, err)
		}
		directory = cwd + "/" + directory // filepath.Join would apply ".." before symlinks
	}
	directory, err := resolvePath(directory, followLinks)
	if err != nil {
		return "", err
	}
	resolvedDefault, err := resolvePath(defaultDirectory, filepath.EvalSymlinks)
	switch {
	case err != nil:
		return "", err
	case directory == resolvedDefault:
		return prefix, nil
	case prefix == "":
		return directory, nil
	}
	return directory + "//" + prefix, nil
}

// SavePathFor is the inverse of SessionPrefix. It never returns an empty path, whose namespace
// depends on sys_temp_dir.
func SavePathFor(sessionPrefix, prefix string) string {
	if sessionPrefix == prefix {
		return defaultDirectory
	}
	directory, _, _ := strings.Cut(sessionPrefix, "//")
	return directory
}

// resolvePath canonicalizes an absolute path, following symlinks in the part that exists.
func resolvePath(path string, followLinks func(string) (string, error)) (string, error) {
	resolved, err := followLinks(path)
	if err == nil || errors.Is(err, fsutil.ErrUntrusted) {
		return resolved, err
	}
	parent, name := filepath.Split(strings.TrimRight(path, "/"))
	if parent == "" {
		return "/", nil
	}
	if resolved, err = resolvePath(parent, followLinks); err != nil {
		return "", err
	}
	return filepath.Join(resolved, name), nil
}
