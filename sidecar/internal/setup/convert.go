package setup

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
)

// setting is one of [cluster].
type setting struct {
	name  string
	value any
}

// conversion is what makes this host a node.
type conversion struct {
	document config.Document
	cfg      config.Config
	marker   marker.Marker
	secrets  []byte
}

// plan adds the settings of a role to a document. It changes nothing.
func (h *host) plan(document config.Document, role string, t token, settings []setting) (c conversion, err error) {
	c = conversion{secrets: t.secretFileText(), marker: marker.Marker{Cluster: make(map[string]any)}}
	secretFile := h.secretFile()
	if h.cfg.Cluster.Enabled() {
		secretFile = h.cfg.Cluster.SecretFile
	}
	for _, s := range append([]setting{{"role", role}, {"cluster_id", t.ClusterID}, {"secret_file", secretFile}}, settings...) {
		document = document.Set("cluster", s.name, s.value)
		c.marker.Cluster[s.name] = s.value
	}
	c.document = document
	if c.cfg, _, err = document.Load(os.Environ()); err != nil {
		return c, fmt.Errorf("the settings would not be valid in a cluster (write any inline table as a [table]):\n%w", err)
	}
	return c, nil
}

// previousFile has the configuration to which a revert returns. It is not in the marker, which the
// daemon's user can change.
func (h *host) previousFile() string { return h.ConfigFile + ".before-cluster" }

// writeFiles puts a conversion in place for the next start. The marker precedes all that a revert
// removes, and the configuration comes last.
func (h *host) writeFiles(c conversion) error {
	if err := h.makeDirectory(h.cfg.Data); err != nil {
		return err
	}
	if err := h.writeConfig(h.previousFile(), h.document.Text); err != nil {
		return err
	}
	h.marker = c.marker
	if err := h.marker.Write(h.cfg.Data); err != nil {
		return err
	}
	if !h.cfg.Cluster.Enabled() {
		if err := h.writeSecret(c.cfg.Cluster.SecretFile, c.secrets); err != nil {
			return err
		}
	}
	if path := c.cfg.Journal.KeyFile; path != h.cfg.Journal.KeyFile && !exists(path) {
		var key [32]byte
		rand.Read(key[:])
		if err := h.writeSecret(path, []byte(hex.EncodeToString(key[:])+"\n")); err != nil {
			return err
		}
		h.printf("The cluster encrypts its journals, so this server does too. Keep a copy of its key, %s: backups that you take here need it.", path)
	}
	if err := h.checkCanStart(c.document); err != nil {
		return err
	}
	return h.writeConfig(h.ConfigFile, c.document.Text)
}

// checkCanStart runs check-config, which needs a process of its own to become the daemon's user.
func (h *host) checkCanStart(document config.Document) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	candidate := h.ConfigFile + ".new" // beside site_user
	if err := h.writeConfig(candidate, document.Text); err != nil {
		return err
	}
	return errors.Join(runDetached(program, "check-config", candidate), os.Remove(candidate))
}

// writeConfig writes a file with the owner and mode of the configuration. It follows a symbolic link.
func (h *host) writeConfig(path string, text []byte) error {
	info, err := os.Stat(h.ConfigFile)
	if err != nil {
		return err
	}
	if f, err := fsutil.Open(path); err == nil {
		path = f.Name()
		f.Close()
	}
	owner := info.Sys().(*syscall.Stat_t)
	return fsutil.WriteFileAs(path, text, int(owner.Uid), int(owner.Gid), info.Mode().Perm())
}

func (h *host) writeSecret(path string, text []byte) error {
	return fsutil.WriteFileAs(path, text, h.user.UID, h.user.GID(), 0o600)
}

// makeDirectory creates a private directory for the daemon's user, unless it exists.
func (h *host) makeDirectory(path string) error {
	err := os.Mkdir(path, 0o700)
	switch {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	return os.Lchown(path, h.user.UID, h.user.GID())
}

func (h *host) advance(stage marker.Stage) error {
	h.marker.Stage = stage
	return h.marker.Write(h.cfg.Data)
}

// finish records the success, after which there is no way back.
func (h *host) finish() error {
	if err := h.advance(marker.Joined); err != nil {
		return err
	}
	return removeIfExists(h.previousFile())
}
