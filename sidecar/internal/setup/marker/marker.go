// Package marker defines the file in a data directory through which `coatcheck cluster init` and `join`
// tell their progress to the daemon, and to their own next run.
package marker

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/pelletier/go-toml/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

// Stage is how far a setup has come. init goes from Initializing to Joined. join goes from Joining through
// Connecting, and for a server through Adding, to Joined. Both go to Reverting if the node does not come up.
type Stage string

// The stages. They are stored.
const (
	// None means that there is no file.
	None Stage = ""
	// Initializing means that the cluster may not be bootstrapped yet.
	Initializing Stage = "initializing"
	// Joining means that the daemon must move its journal aside when it starts with the new role. Only
	// the daemon can do that while no request is served or lost.
	Joining Stage = "joining"
	// Connecting means that it has done so.
	Connecting Stage = "connecting"
	// Adding means that a server is up, and may be a member already, so there is no way back.
	Adding Stage = "adding"
	// Joined means that the command has succeeded.
	Joined Stage = "joined"
	// Reverting means that the previous state is being restored.
	Reverting Stage = "reverting"
)

// Marker is the content of the file. It identifies no agent, because hosts may be copies of one image.
type Marker struct {
	Stage Stage `toml:"stage"`

	// IsFounder is set by init.
	IsFounder bool `toml:"founder,omitempty"`
	// JoinedAt is survey.Profile.JoinedAt.
	JoinedAt uint64 `toml:"joined_at,omitempty"`

	// Aside is the subdirectory for the journal of the standalone daemon.
	Aside string `toml:"aside,omitempty"`
	// Discard permits moving it even if it has state.
	Discard bool `toml:"discard,omitempty"`
	// Kept is the state for which the daemon has not moved it, and has stayed standalone.
	Kept journal.StateCount `toml:"kept,omitempty"`

	// Cluster is a copy of the settings that the command has written, for an operator who has lost them.
	Cluster map[string]any `toml:"cluster"`
}

// Role returns the role that the command gives to the node.
func (m Marker) Role() string {
	role, _ := m.Cluster["role"].(string)
	return role
}

// ForbidsStandalone reports whether other hosts may have this one's sessions and locks. During init,
// the journal itself tells that.
func (m Marker) ForbidsStandalone() bool {
	switch m.Stage {
	case None, Initializing, Joining, Reverting:
		return false
	}
	return true
}

// Path returns the file of a data directory.
func Path(dir string) string { return filepath.Join(dir, "SETUP") }

const maxBytes = 1 << 20

// Read returns the zero Marker if there is no file. It leaves it to the journal to report an unusable
// directory.
func Read(dir string) (m Marker, err error) {
	if _, err := os.Lstat(Path(dir)); err != nil || dir == "" {
		return m, nil
	}
	f, err := fsutil.Open(Path(dir))
	if err != nil {
		return m, err
	}
	defer f.Close()
	text, err := fsutil.ReadLimited(f, maxBytes)
	if err != nil {
		return m, err
	}
	if err := toml.Unmarshal(text, &m); err != nil {
		return m, fmt.Errorf("%s is corrupt (%w); delete it if the configuration has this host's [cluster] settings", Path(dir), err)
	}
	return m, nil
}

// Write replaces the file. It gets the owner of the directory, so that the daemon can use root's.
func (m Marker) Write(dir string) error {
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	return fsutil.Replace(Path(dir), func(f *os.File) error {
		err := toml.NewEncoder(f).Encode(m)
		if owner := info.Sys().(*syscall.Stat_t); os.Geteuid() == 0 && owner.Uid != 0 {
			err = errors.Join(err, f.Chown(int(owner.Uid), int(owner.Gid)))
		}
		return err
	})
}
