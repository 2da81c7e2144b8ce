package command

import "time"

// The limits of a SessionCommit that is acknowledged before a quorum has it.
const (
	// BackgroundCommitTime is how long such a commit may be under way after its holder has left. It allows for
	// the retries that follow a failover, but not for the election, during which no lock is granted either.
	BackgroundCommitTime = time.Second
	// MinBackgroundLifetime is how long a session must last without such a commit. It exceeds the time for
	// which that is repeated, because an expired session cannot be revived: a logout would have left no trace.
	MinBackgroundLifetime = time.Minute
)
