package main

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// completionTimeout is how long the Tab key may wait for the daemon.
const completionTimeout = time.Second

// suggest asks the daemon for names. It ignores errors, because the shell cannot show them.
func (a *asker) suggest(cmd *cobra.Command, method string, params wire.Pairs, names func(any) []string) ([]string, cobra.ShellCompDirective) {
	quick := *a
	quick.timeout = completionTimeout
	answer, err := quick.ask(cmd.Context(), method, params)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	var fit []string
	for _, name := range names(answer) {
		if name != "" && strings.IndexFunc(name, isUnfit) < 0 {
			fit = append(fit, name)
		}
	}
	return fit, cobra.ShellCompDirectiveNoFileComp
}

// maxSuggested is how many names the Tab key offers.
const maxSuggested = 100

// completeKey offers keys of the bucket. It offers nothing for the value after the key.
func (k *keyspace) completeKey(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 && cmd.Name() != "del" {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	params := wire.Pairs{pair("starts_with", typed), pair("count", maxSuggested), pair("bucket", k.bucket)}
	return k.suggest(cmd, "kv.scan", params, func(answer any) (names []string) {
		_, keys := scanned(answer)
		for _, key := range keys {
			names = append(names, string(key))
		}
		return names
	})
}

// completeLock offers the named locks that are held in the bucket of the command's flags.
func (a *asker) completeLock(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveDefault // `lock run` has a command there
	}
	bucket, _ := cmd.Flags().GetString("bucket")
	params := wire.Pairs{pair("starts_with", typed), pair("limit", maxSuggested), pair("bucket", bucket)}
	return a.suggest(cmd, "lock.list", params, func(answer any) (names []string) {
		for _, l := range rows(answer) {
			names = append(names, l.text("name"))
		}
		return names
	})
}

// completeSession offers the handles of locked sessions.
func (a *asker) completeSession(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.suggest(cmd, "server.locks", nil, func(answer any) (names []string) {
		for _, l := range rows(answer) {
			if handle := l.text("name"); l.text("kind") == "session" && strings.HasPrefix(handle, typed) {
				names = append(names, handle)
			}
		}
		return names
	})
}
