// Package doctor checks an installation end to end: the daemon, the cluster and the php-fpm pools that
// the operator names. It asks running processes rather than reading their configuration files,
// because those need not be what is in effect. It never looks for processes, because any user can
// imitate php-fpm.
//
// A check never reads or changes a session. If it cannot run, it is reported as skipped.
//
// A pool is probed only with its own user's privileges, because a site can point its address at any other
// socket, and only from a directory named for that pool, whose owner could replace the script. php-fpm -tt
// would append passwords to the error log, and php-fpm would keep a PHP_ADMIN_VALUE that lifts open_basedir
// for the worker's later requests.
package doctor

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
)

// Options configures a run.
type Options struct {
	Socket  string // of the daemon
	Version string // of this program
	Timeout time.Duration
	// Pools maps the address of each pool to probe to the name or UID of its user.
	Pools map[string]string
	// ProbeDirs maps the address of a pool to the directory for its probe script, in place of /tmp.
	ProbeDirs map[string]string
}

// Status is the outcome of a check.
type Status string

// The statuses.
const (
	OK      Status = "ok"
	Skipped Status = "skipped" // the check could not run
	Warning Status = "warning" // probably a mistake, or about to fail
	Failed  Status = "failed"  // requests fail, or data is at risk
)

var bySeverity = []Status{OK, Skipped, Warning, Failed}

// Finding is the result of one check on one subject.
type Finding struct {
	Check   string `json:"check"`
	Subject string `json:"subject"`
	Status  Status `json:"status"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"` // set unless the status is OK
}

// Report is the result of a run.
type Report struct {
	Status   Status    `json:"status"` // the most severe one among the findings
	Findings []Finding `json:"findings"`
}

// Run performs all checks. It changes the effective user of the process while it probes a pool.
func Run(ctx context.Context, options Options) *Report {
	r := &Report{Status: OK}
	daemon := queryDaemon(ctx, options)
	daemon.check(r, options)
	daemon.checkClients(r, options)
	checkPools(ctx, r, options, daemon.sockets(options))
	return r
}

// Print writes the report as text.
func (r *Report) Print(w io.Writer) error {
	var text strings.Builder
	counts := make(map[Status]int)
	subject := ""
	for _, f := range r.Findings {
		if f.Subject != subject {
			subject = f.Subject
			fmt.Fprintln(&text, subject)
		}
		counts[f.Status]++
		fmt.Fprintf(&text, "  %-8s %-10s %s\n", f.Status, f.Check, f.Message)
		if f.Fix != "" {
			fmt.Fprintf(&text, "  %-8s %-10s %s\n", "", "fix:", f.Fix)
		}
	}
	fmt.Fprintf(&text, "\n%d ok, %d skipped, %d warnings, %d failed\n", counts[OK], counts[Skipped], counts[Warning], counts[Failed])
	_, err := io.WriteString(w, text.String())
	return err
}

// check records the findings of one check on one subject.
type check struct {
	report        *Report
	name, subject string
}

func (r *Report) begin(name, subject string) check { return check{r, name, subject} }

func (c check) pass(format string, args ...any)      { c.record(OK, "", format, args...) }
func (c check) skip(fix, format string, args ...any) { c.record(Skipped, fix, format, args...) }
func (c check) warn(fix, format string, args ...any) { c.record(Warning, fix, format, args...) }
func (c check) fail(fix, format string, args ...any) { c.record(Failed, fix, format, args...) }

func (c check) record(status Status, fix, format string, args ...any) {
	r := c.report
	r.Findings = append(r.Findings, Finding{
		Check: c.name, Subject: sanitize(c.subject), Status: status, Message: sanitize(fmt.Sprintf(format, args...)), Fix: sanitize(fix),
	})
	if slices.Index(bySeverity, status) > slices.Index(bySeverity, r.Status) {
		r.Status = status
	}
}

// sanitize escapes control characters, because a pool's user must not control root's terminal.
func sanitize(text string) string {
	return display.EscapeLine(strings.ReplaceAll(text, "\n", "; ")) // from errors.Join
}
