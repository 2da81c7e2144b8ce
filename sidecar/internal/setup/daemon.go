package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// requestTimeout exceeds that of the daemon's own requests to the cluster.
const requestTimeout = 5 * time.Second

// call sends a request to this host's daemon. It is not canceled, because its result decides how to stop.
func (h *host) call(method wire.Method, params wire.Pairs, result any) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	c, err := client.Dial(ctx, h.cfg.Socket, "coatcheck/"+h.Version)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.CallInto(ctx, method.String(), params, result)
}

var errStarting = errors.New("the daemon is starting")

func (h *host) fetchStatus(params ...any) (report status.Report, err error) {
	err = h.call(wire.ServerStatus, wire.Fields(params...), &report)
	if report.IsStarting {
		return report, errStarting
	}
	return report, err
}

func roleOf(report status.Report) string {
	if report.Cluster == nil {
		return ""
	}
	return report.Cluster.Role
}

// runsAs reports whether the daemon responds, and has the given role.
func (h *host) runsAs(role string) bool {
	report, err := h.fetchStatus()
	return err == nil && roleOf(report) == role
}

// checkRunsWithSettings refuses a daemon that flags, variables or a missed restart set apart from the file.
func (h *host) checkRunsWithSettings(report status.Report) error {
	if role := roleOf(report); role != h.cfg.Cluster.Role {
		return fmt.Errorf("the daemon runs with cluster.role = %q, but %s has %q; restart it with that file first", role, h.ConfigFile, h.cfg.Cluster.Role)
	}
	if report.Cluster != nil {
		return nil
	}
	if disk := report.Details.Disk; disk == nil || filepath.Clean(disk.Directory) != filepath.Clean(h.cfg.Data) {
		return fmt.Errorf("the daemon does not store its data in %s, as %s says; restart it with that file first", h.cfg.Data, h.ConfigFile)
	}
	return nil
}

// service is how a package runs the daemon.
type service struct {
	restart []string // empty if the operator has to restart it
	log     string
}

func (h *host) service() service {
	switch {
	case isPackaged(h.ConfigFile) && exists("/run/systemd/system"):
		return service{[]string{"systemctl", "restart", "coatcheck.service"}, "journalctl -u coatcheck"}
	case isPackaged(h.ConfigFile) && exists("/run/openrc") && exists("/etc/init.d/coatcheck"):
		return service{[]string{"rc-service", "coatcheck", "restart"}, "/var/log/coatcheck.log"}
	}
	return service{log: "the daemon's log"}
}

// runDetached runs a program that neither Ctrl-C nor a lost terminal interrupts.
func runDetached(args ...string) error {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.WaitDelay = time.Second // a supervisor that it starts may keep the output open
	if output, err := cmd.CombinedOutput(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, bytes.TrimSpace(output))
	}
	return nil
}
