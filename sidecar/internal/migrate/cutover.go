package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Cutover makes the imports on a site's web hosts wait for each other. It has two barriers, each of
// which is a shared lock that the hosts hold until they have completed a stage:
//
//  1. No final pass begins until PHP has switched on every host, because a request that is still
//     running anywhere can write to the source.
//  2. No host serves requests until every final pass has ended, because only the import that copied
//     a stale version of a session knows that it must replace or remove it.
type Cutover struct {
	Daemon    *client.Client
	Namespace string // the sessions' user and prefix
	HostName  string // identifies this host in messages
	HostID    string // differs between hosts, but not between runs on one host
}

// stage is the bucket of a barrier's lock.
type stage string

const (
	stageUsingSource stage = "coatcheck:import:source"
	stageFinalPass   stage = "coatcheck:import:final"
)

const (
	// These timeouts begin with the first blocked request, which PHP retries for 35 s by default.
	switchTimeout    = 20 * time.Second
	finalPassTimeout = 30 * time.Second

	// joinLease outlasts the import: if that is killed, its host still uses the source.
	joinLease = time.Hour

	pollInterval = 20 * time.Millisecond
)

// SwitchWindow returns how long after the first host the last one may switch, if the final pass blocks
// requests for wait. Unless it is positive, requests would time out even on a single host.
func SwitchWindow(wait time.Duration) time.Duration {
	return min(switchTimeout, finalPassTimeout-wait)
}

// Join announces that this host uses the source.
func (c *Cutover) Join(ctx context.Context) error {
	return c.enterStage(ctx, stageUsingSource, "lease_ms", joinLease.Milliseconds())
}

// Renew extends the announcement of Join.
func (c *Cutover) Renew(ctx context.Context) error {
	_, err := c.Daemon.Call(ctx, "lock.renew", c.lockParams(stageUsingSource, "lease_ms", joinLease.Milliseconds()))
	if err != nil {
		return fmt.Errorf("keep the other hosts waiting for this one: %w", err)
	}
	return nil
}

// ListPendingHosts returns the names of the hosts that have joined, and have not switched yet.
func (c *Cutover) ListPendingHosts(ctx context.Context) ([]string, error) {
	return c.listHosts(ctx, stageUsingSource)
}

// Complete announces that PHP switched on this host at switchedAt, and calls finalPass between the
// two barriers. It does so even if a host is late or the cluster fails, and then returns an error.
func (c *Cutover) Complete(ctx context.Context, switchedAt time.Time, finalPass func()) error {
	enterErr := c.enterStage(ctx, stageFinalPass, "bound", true)
	switchErr := c.passBarrier(ctx, stageUsingSource, switchedAt.Add(switchTimeout))
	finalPass()
	finishErr := c.passBarrier(ctx, stageFinalPass, switchedAt.Add(finalPassTimeout))
	if finishErr != nil {
		finishErr = fmt.Errorf("wait %s for every host's final pass: %w", finalPassTimeout, finishErr)
	}
	if switchErr == nil {
		return errors.Join(enterErr, finishErr)
	}
	// The late hosts lose their locks, so that their imports report the failure too.
	_, revokeErr := c.Daemon.Call(ctx, "lock.force_release", wire.Fields("bucket", string(stageUsingSource), "name", c.Namespace))
	switchErr = fmt.Errorf("wait %s for every host to switch: %w", switchTimeout, switchErr)
	return errors.Join(enterErr, switchErr, finishErr, revokeErr)
}

func (c *Cutover) lockParams(s stage, namesAndValues ...any) wire.Pairs {
	return append(wire.Fields("bucket", string(s), "name", c.Namespace, "token", c.HostID), wire.Fields(namesAndValues...)...)
}

func (c *Cutover) enterStage(ctx context.Context, s stage, namesAndValues ...any) error {
	params := c.lockParams(s, append(namesAndValues, "shared", true, "route", c.HostName)...)
	if _, err := c.Daemon.Call(ctx, "lock.acquire", params); err != nil {
		return fmt.Errorf("acquire the lock %q in the bucket %s, which coordinates the hosts: %w", c.Namespace, s, err)
	}
	return nil
}

// passBarrier leaves a stage, and waits until all other hosts have left it.
func (c *Cutover) passBarrier(ctx context.Context, s stage, deadline time.Time) error {
	var wasAwaited wire.BoolResponse
	// A release that fails may still have been applied, which the wait then shows.
	releaseErr := c.Daemon.CallInto(ctx, "lock.release", c.lockParams(s), &wasAwaited)
	if releaseErr == nil && !wasAwaited {
		return errors.New("the other hosts have continued without this one, or its lock was revoked")
	}
	for {
		hosts, err := c.listHosts(ctx, s)
		if len(hosts) > 0 {
			err = fmt.Errorf("still waiting for %s", strings.Join(hosts, ", "))
		}
		if err == nil {
			return nil
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return errors.Join(err, releaseErr)
		}
		time.Sleep(pollInterval)
	}
}

// listHosts returns the sorted names of the hosts in a stage.
func (c *Cutover) listHosts(ctx context.Context, s stage) (hosts []string, err error) {
	var lock wire.LockInfoResponse
	if err := c.Daemon.CallInto(ctx, "lock.info", c.lockParams(s), &lock); err != nil {
		return nil, fmt.Errorf("list the hosts that are importing: %w", err)
	}
	for _, holder := range lock.Holders {
		hosts = append(hosts, holder.Route)
	}
	slices.Sort(hosts)
	return hosts, nil
}
