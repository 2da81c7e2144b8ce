package session

import (
	"cmp"
	"errors"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// ExecuteFunc executes a command for one client, and returns a rejection by the store as an error.
type ExecuteFunc func(command.Command) (command.Result, error)

// Destroy destroys a session ID and reports whether the session existed. If the client has a
// temporary copy, that is only unlocked: like an unlinked file, it stays for the remaining waiters.
func Destroy(execute ExecuteFunc, id command.Header, token []byte, copyNumber uint64) (found bool, err error) {
	r, err := execute(&command.SessionDestroy{Header: id, Token: token})
	if copyNumber == 0 {
		return r.Found, err
	}
	id.Keyspace = id.Keyspace.ForCopies(copyNumber)
	_, releaseErr := execute(&command.SessionRelease{Header: id, Token: token})
	return r.Found, cmp.Or(err, releaseErr)
}

// End destroys the selected sessions, so that running requests can no longer save them. It returns
// their number, even with an error.
func End(execute ExecuteFunc, cmd *command.EndSessions) (ended int64, err error) {
	selectsFew := len(cmd.Key) > 0 || cmd.Handle != "" || cmd.Label != nil
	if selectsFew {
		_, err := execute(cmd)
		return cmd.Response.Count, err
	}
	// One shard at a time bounds the number of records that wait for the disk or a quorum.
	for shard := range command.Shards {
		cmd.ShardFilter = new(command.OneShard(shard))
		command.ResetResponse(cmd) // a failed command may not overwrite the previous count
		_, shardErr := execute(cmd)
		ended += cmd.Response.Count
		if shardErr != nil && !errors.Is(shardErr, command.ErrNotDurable) { // a full disk must not spare the other shards
			return ended, shardErr
		}
		err = cmp.Or(err, shardErr)
	}
	return ended, err
}
