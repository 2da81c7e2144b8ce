package cli

import (
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// completionTimeout keeps the shell responsive if the daemon hangs.
const completionTimeout = time.Second

// plainWord matches names that no shell expands and that are not flags. Clients choose the names.
var plainWord = regexp.MustCompile(`^[\pL\pN_/.][\pL\pN_/.:@+=,%-]*$`)

// fetchCompletions queries the daemon for candidates. Errors yield no candidates, because shell
// completion cannot display them.
func (r *remote) fetchCompletions(cmd *cobra.Command, method string, params wire.Pairs, names func(any) []string) ([]string, cobra.ShellCompDirective) {
	withTimeout := *r
	withTimeout.timeout = completionTimeout
	result, err := withTimeout.request(cmd.Context(), method, params)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	var candidates []string
	for _, name := range names(result) {
		if plainWord.MatchString(name) {
			candidates = append(candidates, name)
		}
	}
	return candidates, cobra.ShellCompDirectiveNoFileComp
}

const maxCompletions = 100

// completeKey completes KEY arguments. Only del takes more than one.
func (k *kvOptions) completeKey(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 && cmd.Name() != "del" {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	params := wire.Pairs{pair("starts_with", prefix), pair("count", maxCompletions), pair("bucket", k.bucket)}
	return k.fetchCompletions(cmd, "kv.scan", params, func(result any) (names []string) {
		_, keys := parseScanResult(result)
		for _, key := range keys {
			names = append(names, string(key))
		}
		return names
	})
}

// completeLock completes the names of held locks in the selected bucket.
func (r *remote) completeLock(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveDefault // the COMMAND of lock run
	}
	bucket, _ := cmd.Flags().GetString("bucket")
	params := wire.Pairs{pair("starts_with", prefix), pair("limit", maxCompletions), pair("bucket", bucket)}
	return r.fetchCompletions(cmd, "lock.list", params, func(result any) (names []string) {
		for _, l := range toRows(result) {
			names = append(names, l.getString("name"))
		}
		return names
	})
}

// completeSession completes the handles of locked sessions.
func (r *remote) completeSession(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return r.fetchCompletions(cmd, "server.locks", nil, func(result any) (names []string) {
		for _, l := range toRows(result) {
			if handle := l.getString("name"); l.getString("kind") == "session" && strings.HasPrefix(handle, prefix) {
				names = append(names, handle)
			}
		}
		return names
	})
}
