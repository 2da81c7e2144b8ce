package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// reloadSecrets makes the daemon reload its secrets and returns their fingerprints.
func (r *remote) reloadSecrets(ctx context.Context) ([]string, error) {
	result, err := r.request(ctx, "cluster.reload", nil)
	if err != nil {
		return nil, err
	}
	m, _ := result.(map[string]any)
	list, _ := m["secrets"].([]any)
	secrets := make([]string, 0, len(list))
	for _, s := range list {
		secrets = append(secrets, fmt.Sprintf("%s", s))
	}
	return secrets, nil
}

func (r *remote) printFingerprints(cmd *cobra.Command, secrets []string) error {
	return r.printValue(cmd, pair("secrets", secrets), "secrets in use: "+strings.Join(secrets, " "))
}

// rotateSteps maps each rotation step to its transformation of the list of secrets.
var rotateSteps = map[string]func(secrets []string) ([]string, error){
	"add": func(s []string) ([]string, error) {
		if len(s) != 1 {
			return nil, fmt.Errorf("expected one secret, found %d: finish the previous rotation with drop", len(s))
		}
		return append(s, transport.NewSecret()), nil
	},
	"use": func(s []string) ([]string, error) {
		if len(s) != 2 {
			return nil, fmt.Errorf("expected two secrets, found %d: run the add step first", len(s))
		}
		return []string{s[1], s[0]}, nil
	},
	"drop": func(s []string) ([]string, error) {
		if len(s) != 2 {
			return nil, fmt.Errorf("expected two secrets (new and old), found %d", len(s))
		}
		return s[:1], nil
	},
}

func newRotateSecret() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "rotate-secret add|use|drop FILE",
		Short: "Rotate the cluster secret without downtime",
		Long: `Rotate the cluster secret in three steps. Each step updates FILE
(cluster.secret_file) and reloads the local daemon. After each step, copy FILE
to all other nodes and run "coatcheck cluster reload" on them.

  add   append a new secret; both are accepted
  use   activate the new secret; both are still accepted
  drop  remove the old secret

Proceed only when all nodes report the same fingerprints. A node that was
skipped is locked out after drop. If the daemon rejects the file, the change is
rolled back.`,
		Example:   "  coatcheck cluster rotate-secret add /etc/coatcheck/cluster.secret",
		ValidArgs: []string{"add", "use", "drop"},
		Args:      cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			step := rotateSteps[args[0]]
			if step == nil {
				return fmt.Errorf("unknown step %q: expected add, use or drop", args[0])
			}
			secrets, err := r.rotateSecret(cmd.Context(), args[1], step)
			if err != nil {
				return err
			}
			return r.printFingerprints(cmd, secrets)
		},
	}
	r.addFlags(cmd.Flags())
	return cmd
}

// rotateSecret applies step to the secret file and reloads the daemon. If the reload definitely
// failed, it rolls the file back.
func (r *remote) rotateSecret(ctx context.Context, path string, step func([]string) ([]string, error)) ([]string, error) {
	file, err := fsutil.Open(path)
	if err != nil {
		return nil, wrapFailure(err)
	}
	defer file.Close()
	path = file.Name()
	before, err := fsutil.ReadLimited(file, fsutil.MaxSecretBytes)
	info, statErr := file.Stat()
	if err = errors.Join(err, statErr); err != nil {
		return nil, wrapFailure(err)
	}
	write := func(content []byte) error {
		owner := info.Sys().(*syscall.Stat_t)
		return fsutil.WriteFileAs(path, content, int(owner.Uid), int(owner.Gid), info.Mode().Perm())
	}
	after, count, err := applyRotateStep(before, step)
	if err != nil {
		return nil, wrapFailure(fmt.Errorf("%s: %w", path, err))
	}
	if err := write(after); err != nil {
		return nil, wrapFailure(err)
	}
	secrets, err := r.reloadSecrets(ctx)
	if err == nil && len(secrets) != count {
		err = wrapFailure(errors.New("it is not the daemon's cluster.secret_file"))
	}
	if exit, ok := errors.AsType[*exitError](err); ok && exit.code != exitUnknown {
		return nil, &exitError{exit.code, errors.Join(fmt.Errorf("%s is unchanged: %w", path, exit.err), write(before))}
	}
	return secrets, err
}

// applyRotateStep returns the updated file content and its number of secrets. Comments are moved to
// the top.
func applyRotateStep(file []byte, step func([]string) ([]string, error)) ([]byte, int, error) {
	var out bytes.Buffer
	var secrets []string
	for line := range bytes.Lines(file) {
		line = bytes.TrimSpace(line)
		if len(line) > 0 && line[0] == '#' {
			fmt.Fprintf(&out, "%s\n", line)
		} else if len(line) > 0 {
			secrets = append(secrets, string(line))
		}
	}
	secrets, err := step(secrets)
	for _, s := range secrets {
		fmt.Fprintln(&out, s)
	}
	return out.Bytes(), len(secrets), err
}
