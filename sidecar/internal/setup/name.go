package setup

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
)

// nameClaim is a lock in the cluster on a joining server's name. Two daemons with one name would vote as one
// replica, and the cluster lists a name only once its daemon runs.
type nameClaim struct {
	name    string
	address serverAddress // is the lock's token, so that a repeated command gets it again
}

// restartAllowance is how long a claim outlasts the wait for a restart, unless the command releases it.
const restartAllowance = 10 * time.Minute

func (c nameClaim) header() command.Header {
	return command.ForKey(command.Keyspace{Tenant: config.DefaultTenant, Bucket: "coatcheck-join"}, []byte(c.name))
}

// claimName succeeds if no server has the name, and no other host is joining under it.
func (j *joiner) claimName(ctx context.Context, v *visitor, claim nameClaim) error {
	result, err := v.Do(ctx, &command.LockAcquire{Header: claim.header(), Claim: command.Claim{
		Token: []byte(claim.address.peer()), Lease: j.Wait + restartAllowance,
		Client: &command.ClientInfo{PID: os.Getpid(), SAPI: "cluster join", Route: claim.address.peer()},
	}})
	switch {
	case err != nil:
		return fmt.Errorf("reserve the name %s: %w", claim.name, err)
	case result.Status == command.Busy: // a full store refuses the lock instead, and must still be able to grow
		return fmt.Errorf("another host is joining as server %s; pass another name with --name", claim.name)
	}
	j.claim = &claim
	// The previous holder may have become a server since the last look.
	if err := v.refresh(ctx); err != nil {
		return err
	}
	return v.checkNameIsFree(claim.name)
}

// releaseName reports no error, because the claim also expires.
func (j *joiner) releaseName(ctx context.Context, t token) {
	if j.claim == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	if v, err := j.visit(ctx, t); err == nil {
		defer v.close()
		_, _ = v.Do(ctx, &command.LockRelease{Header: j.claim.header(), Token: []byte(j.claim.address.peer())})
	}
}

func (v *visitor) checkNameIsFree(name string) error {
	if _, isTaken := v.view.Server(name); !isTaken {
		return nil
	}
	return fmt.Errorf(`the cluster has a server named %[1]s already, at %[2]s. Pass another name with --name, `+
		`and if this host replaces that one, then run "coatcheck cluster remove %[1]s"`, name, v.view.Addresses[name])
}
