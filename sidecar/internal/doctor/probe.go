package doctor

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/fastcgi"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

//go:embed probe.php
var probeScript string

// probeINI keeps the site's own code from running with the probe. Unlike PHP_VALUE, a .user.ini
// does not affect the worker's later requests.
const probeINI = "auto_prepend_file =\nauto_append_file =\nsession.auto_start = 0\n"

// extensionWait is how long the extension waits for a daemon that may be restarting.
const extensionWait = 5 * time.Second

// errProbeRejected means that the pool responded without running the script.
var errProbeRejected = errors.New("the pool did not run the probe script")

// pool is a listening socket of a php-fpm master, and what the probe found out about it.
type pool struct {
	master  process
	inode   uint64
	address string
	worker  process // the zero value if none was found

	err      error // why the fields below are not set
	settings settings
	daemon   connection

	cleanupErr error
}

// settings is the effective configuration of a pool.
type settings struct {
	PID       int    `json:"pid"` // 0 if getmypid is disabled
	PHP       string `json:"php"`
	Extension string `json:"extension"` // the version; empty if it is not loaded
	Handler   string `json:"handler"`
	SavePath  string `json:"save_path"` // may contain a password; see describeSavePath
	TempDir   string `json:"temp_dir"`
	Socket    string `json:"socket"`
	Prefix    string `json:"prefix"`
	// Exception is the class that a request through the extension threw. The message of a ValueError
	// may quote SavePath.
	Exception        string `json:"exception"`
	ExceptionMessage string `json:"exception_message"`
}

// connection is the result of connecting from a worker.
type connection struct {
	Address  string        `json:"-"`
	Disabled bool          `json:"disabled"` // stream_socket_client is in disable_functions
	Errno    syscall.Errno `json:"errno"`
	Error    string        `json:"error"`
	Frames   [][]byte      `json:"frames"`
}

// decodeStatus returns the daemon's response to the requests of statusFrames.
func (c connection) decodeStatus() (report status.Report, err error) {
	for _, frame := range c.Frames {
		if _, _, err := client.DecodeResponse(frame); err != nil {
			return report, err
		}
	}
	if len(c.Frames) != 2 {
		return report, errors.New("no valid response")
	}
	err = wire.DecodeResult(c.Frames[1], &report)
	return report, err
}

// statusFrames encodes a handshake and a status request for the probe.
func statusFrames() string {
	hello := client.AppendRequest(nil, 1, wire.Hello.String(), client.NewParams("version", client.ProtocolVersion, "client", "coatcheck doctor"))
	request := client.AppendRequest(nil, 2, wire.ServerStatus.String(), nil)
	return base64.StdEncoding.EncodeToString(hello) + "," + base64.StdEncoding.EncodeToString(request)
}

// probe fills in the pool's fields.
func (p *pool) probe(ctx context.Context, options Options) {
	// The first request makes an ondemand pool start a worker, whose root directory can then be used.
	p.findWorker()
	hadWorker := p.worker.pid != 0
	p.err = p.runProbe(ctx, options)
	p.findWorker()
	if errors.Is(p.err, errProbeRejected) && !hadWorker && p.worker.pid != 0 {
		p.err = p.runProbe(ctx, options)
	}
}

// findWorker looks for the worker that ran the probe, or any that has the pool's socket. The latter
// needs CAP_SYS_PTRACE, and the former getmypid.
func (p *pool) findWorker() {
	workers, _ := listProcesses(workerTitle) // /proc was readable when the master was found
	for _, w := range workers {
		if w.parent != p.master.pid {
			continue
		}
		inodes, _ := w.listSockets()
		if w.pid == p.settings.PID || slices.Contains(inodes, p.inode) {
			p.worker = w
			return
		}
	}
}

func (p *pool) runProbe(ctx context.Context, options Options) error {
	parent := cmp.Or(options.ProbeDirs[p.address], "/tmp")
	// Going through /proc reaches a private /tmp or a chroot.
	root, err := os.OpenRoot(p.worker.path("root/") + parent)
	if p.worker.pid == 0 || errors.Is(err, fs.ErrPermission) {
		root, err = os.OpenRoot(p.master.path("root/") + parent)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errProbeRejected, err)
	}
	defer root.Close()
	directory := "coatcheck-doctor-" + rand.Text()
	if err := root.Mkdir(directory, 0o700); err != nil {
		return fmt.Errorf("%w: write to %s: %w", errProbeRejected, parent, err)
	}
	defer func() {
		if err := root.RemoveAll(directory); err != nil {
			p.cleanupErr = fmt.Errorf("remove %s: %w", filepath.Join(parent, directory), err)
		}
	}()
	if err := installProbe(root, directory); err != nil {
		return fmt.Errorf("%w: write to %s: %w", errProbeRejected, parent, err)
	}
	s := script{fastcgi.Pool{Address: p.address}, filepath.Join(parent, directory), options.Timeout}
	if err := s.run(ctx, map[string]string{"COATCHECK_PROBE": "settings"}, &p.settings); err != nil {
		return err
	}
	p.daemon, err = s.connect(ctx, p.settings.resolveSocket(options.Socket))
	return err
}

// installProbe writes the probe's files and makes them readable regardless of the umask. The owner of
// the parent directory could replace the directory, so modes are set through descriptors, and no
// existing file is opened for writing.
func installProbe(root *os.Root, directory string) error {
	for name, content := range map[string]string{"probe.php": probeScript, ".user.ini": probeINI} {
		file, err := root.OpenFile(filepath.Join(directory, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
		if err != nil {
			return err
		}
		_, err = file.WriteString(content)
		if err := errors.Join(err, file.Chmod(0o644), file.Close()); err != nil {
			return err
		}
	}
	dir, err := root.OpenFile(directory, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	return errors.Join(dir.Chmod(0o755), dir.Close())
}

// script is an installed probe.
type script struct {
	pool      fastcgi.Pool
	directory string // as the workers see it
	timeout   time.Duration
}

func (s script) run(ctx context.Context, params map[string]string, result any) error {
	ctx, cancel := context.WithTimeout(ctx, extensionWait+2*s.timeout)
	defer cancel()
	params["DOCUMENT_ROOT"] = s.directory // php-fpm ignores .user.ini without it
	output, err := s.pool.RunScript(ctx, filepath.Join(s.directory, "probe.php"), params)
	if errors.Is(err, fastcgi.ErrStatus) {
		return fmt.Errorf("%w in %s: %w", errProbeRejected, filepath.Dir(s.directory), err)
	}
	if err != nil {
		return err
	}
	// Any other output is discarded, because PHP's warnings may quote secrets.
	_, output, _ = bytes.Cut(output, []byte("\ncoatcheck-probe:"))
	output, _, _ = bytes.Cut(output, []byte("\n"))
	if json.Unmarshal(output, result) != nil {
		return fmt.Errorf("%w to its end; check for an enforced auto_prepend_file", errProbeRejected)
	}
	return nil
}

// connect makes a worker connect to the socket at path and request the daemon's status.
func (s script) connect(ctx context.Context, path string) (connection, error) {
	c := connection{Address: path}
	err := s.run(ctx, map[string]string{
		"COATCHECK_PROBE":         "connect",
		"COATCHECK_PROBE_ADDRESS": "unix://" + path,
		"COATCHECK_PROBE_FRAMES":  statusFrames(),
		"COATCHECK_PROBE_TIMEOUT": strconv.Itoa(max(1, int(s.timeout.Seconds()))),
	}, &c)
	return c, err
}
