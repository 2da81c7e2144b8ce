package doctor

import (
	"cmp"
	"io/fs"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/migrate"
)

// isMigrating reports whether the pool's session handler writes both an old store and coatcheck.
func (s settings) isMigrating() bool { return s.Handler == "coatcheck_migration" }

// needsExtension reports whether session.save_handler names one of the extension's handlers.
func (s settings) needsExtension() bool { return s.Handler == "coatcheck" || s.isMigrating() }

// usesExtension reports whether the extension is the pool's session handler.
func (s settings) usesExtension() bool { return s.needsExtension() && s.Extension != "" }

// areInvalid reports whether the extension rejected session.save_path or the settings of a migration.
func (s settings) areInvalid() bool { return s.Exception == "ValueError" }

// hasInvalidSavePath reports whether the extension rejected session.save_path.
func (s settings) hasInvalidSavePath() bool {
	return s.areInvalid() && strings.HasPrefix(s.ExceptionMessage, "coatcheck: session.save_path:")
}

// ignoresSavePath reports whether session.save_path is the address of a migration's old store, which
// selects neither the daemon nor the namespace.
func (s settings) ignoresSavePath() bool {
	return s.isMigrating() && !strings.EqualFold(s.MigrationHandler, "files")
}

// splitSavePath returns the socket and the options in session.save_path, as coat_settings_load
// (settings.c) does. ok is false if it names a directory.
func (s settings) splitSavePath() (socket, options string, ok bool) {
	if strings.HasPrefix(strings.ToLower(s.SavePath), "unix:") {
		socket, options, _ = strings.Cut(s.SavePath, "?")
		return socket[min(len(socket), len("unix://")):], options, true
	}
	if info, err := os.Stat(s.SavePath); err == nil && info.Mode().Type() == fs.ModeSocket {
		return s.SavePath, "", true
	}
	return "", "", false
}

// resolveSocket returns the daemon's socket for the pool, or fallback if it configures none.
func (s settings) resolveSocket(fallback string) string {
	socket := ""
	if s.usesExtension() && !s.areInvalid() && !s.ignoresSavePath() {
		socket, _, _ = s.splitSavePath()
	}
	return cmp.Or(socket, strings.TrimPrefix(s.Socket, "unix://"), fallback)
}

// resolvePrefix returns the prefix of the pool's sessions.
func (s settings) resolvePrefix() (string, error) {
	if s.ignoresSavePath() {
		return migrate.SessionPrefix(s.TempDir, s.Prefix)
	}
	_, options, isSocket := s.splitSavePath()
	if !isSocket {
		return migrate.SessionPrefix(cmp.Or(s.SavePath, s.TempDir), s.Prefix)
	}
	prefix := s.Prefix
	for option := range strings.SplitSeq(options, "&") {
		if value, ok := strings.CutPrefix(option, "prefix="); ok {
			prefix = value
			if decoded, err := url.PathUnescape(value); err == nil {
				prefix = decoded
			}
		}
	}
	return prefix, nil
}

// publicPart matches the start of a session.save_path that cannot hold a password: a local path or
// the scheme of a URL.
var publicPart = regexp.MustCompile(`^(?i:([0-9]+;){0,2}(unix://)?/[\w./-]*|[a-z]+://)`)

// describeSavePath quotes a session.save_path or a prefix derived from one, without any part that
// could be a password.
func describeSavePath(path string) string {
	public := publicPart.FindString(path)
	if public != path {
		public += "…"
	}
	return strconv.Quote(public)
}

// optionError matches the part of the extension's errors that names an option, but not its value.
var optionError = regexp.MustCompile(`^coatcheck: session.save_path: (unknown option \w+|option \w+ (requires a|has an invalid) value)`)

// explainInvalidSavePath says why the extension rejected session.save_path.
func (s settings) explainInvalidSavePath() string {
	if match := optionError.FindStringSubmatch(s.ExceptionMessage); match != nil {
		return match[1]
	}
	return "it is neither a directory nor a coatcheck socket"
}
