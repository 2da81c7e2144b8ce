package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
)

// reload tells the daemon to read its secrets again and returns their fingerprints.
func (a *asker) reload(ctx context.Context) ([]string, error) {
	answer, err := a.ask(ctx, "cluster.reload", nil)
	if err != nil {
		return nil, err
	}
	m, _ := answer.(map[string]any)
	list, _ := m["secrets"].([]any)
	secrets := make([]string, 0, len(list))
	for _, s := range list {
		secrets = append(secrets, fmt.Sprintf("%s", s))
	}
	return secrets, nil
}

// printSecrets prints fingerprints of secrets.
func (a *asker) printSecrets(cmd *cobra.Command, secrets []string) error {
	return a.print(cmd, pair("secrets", secrets), "secrets in use: "+strings.Join(secrets, " "))
}

// The steps of changing a secret. Each takes the secrets in a file and returns the new content.
var rotateSteps = map[string]func(secrets []string) ([]string, error){
	"add": func(s []string) ([]string, error) {
		if len(s) != 1 {
			return nil, fmt.Errorf("the file must have one secret, and has %d: finish the earlier change with drop", len(s))
		}
		return append(s, transport.NewSecret()), nil
	},
	"use": func(s []string) ([]string, error) {
		if len(s) != 2 {
			return nil, fmt.Errorf("the file must have two secrets, and has %d: run the step add first", len(s))
		}
		return []string{s[1], s[0]}, nil
	},
	"drop": func(s []string) ([]string, error) {
		if len(s) != 2 {
			return nil, fmt.Errorf("the file must have two secrets, the new and the old one, and has %d", len(s))
		}
		return s[:1], nil
	},
}

func newRotateSecret() *cobra.Command {
	var a asker
	cmd := &cobra.Command{
		Use:   "rotate-secret add|use|drop FILE",
		Short: "Change the secret of a running cluster, in steps",
		Long: `Change the secret of a running cluster in three steps. Each step changes FILE
(cluster.secret_file) on this host, and makes the daemon read it again. After
each step, copy FILE to all other hosts and run "coatcheck cluster reload"
there.

  add   adds a new secret after the old one: all hosts accept both
  use   puts the new secret first: all hosts use it, and accept both
  drop  removes the old secret

Each reload prints fingerprints. Continue with the next step when they are equal
on all hosts. A host that you forget is locked out after drop. If the daemon
refuses the file, the command restores its earlier content.`,
		Example:   "  coatcheck cluster rotate-secret add /etc/coatcheck/cluster.secret",
		ValidArgs: []string{"add", "use", "drop"},
		Args:      cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			step := rotateSteps[args[0]]
			if step == nil {
				return fmt.Errorf("%q is not a step: use add, use or drop", args[0])
			}
			secrets, err := a.rotate(cmd.Context(), args[1], step)
			if err != nil {
				return err
			}
			return a.printSecrets(cmd, secrets)
		},
	}
	a.addAll(cmd.Flags())
	return cmd
}

// rotate applies a step to a file of secrets and tells the daemon to read it. If the daemon refuses
// the new file, rotate restores the old one.
func (a *asker) rotate(ctx context.Context, path string, step func([]string) ([]string, error)) ([]string, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, failed(err)
	}
	before, err := os.ReadFile(path)
	info, statErr := os.Stat(path)
	if err = errors.Join(err, statErr); err != nil {
		return nil, failed(err)
	}
	write := func(content []byte) error {
		return replace(path, func(f *os.File) error {
			owner := info.Sys().(*syscall.Stat_t)
			_, err := f.Write(content)
			return errors.Join(err, f.Chown(int(owner.Uid), int(owner.Gid)), f.Chmod(info.Mode().Perm()))
		})
	}
	after, count, err := rewritten(before, step)
	if err != nil {
		return nil, failed(fmt.Errorf("%s: %w", path, err))
	}
	if err := write(after); err != nil {
		return nil, failed(err)
	}
	secrets, err := a.reload(ctx)
	if err == nil && len(secrets) != count {
		err = failed(errors.New("the daemon has read another file (cluster.secret_file)"))
	}
	if exit, ok := errors.AsType[*exitError](err); ok && exit.code != exitUnknown {
		return nil, &exitError{exit.code, errors.Join(fmt.Errorf("%s is unchanged: %w", path, exit.err), write(before))}
	}
	return secrets, err
}

// rewritten returns the content of a file of secrets after a step, and the number of secrets. It
// moves comments to the top.
func rewritten(file []byte, step func([]string) ([]string, error)) ([]byte, int, error) {
	var out bytes.Buffer
	var secrets []string
	for line := range bytes.Lines(file) {
		if line = bytes.TrimSpace(line); len(line) > 0 && line[0] == '#' {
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
