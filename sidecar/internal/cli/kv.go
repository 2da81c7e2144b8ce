package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// kvOptions holds the flags shared by the kv subcommands.
type kvOptions struct {
	remote
	bucket string
}

func newKV() *cobra.Command {
	var k kvOptions
	cmd := &cobra.Command{
		Use:   "kv",
		Short: "Read and write key-value data",
		Long: `Read and write key-value data.

Keys and values are binary safe. A VALUE of - is read from standard input,
including any trailing newline. In JSON output, data that is not valid UTF-8
appears as "key_base64" or "value_base64" instead of "key" or "value".`,
		Example: "  coatcheck kv set greeting hello --ttl 30s\n  coatcheck kv get greeting",
		RunE:    runGroup,
	}
	k.addFlags(cmd.PersistentFlags())
	cmd.PersistentFlags().StringVar(&k.bucket, "bucket", "", "`NAME` of the bucket")
	cmd.AddCommand(k.newGet(), k.newSet(), k.newDel(), k.newDelIfEq(), k.newIncr(), k.newTTL(), k.newScan(), k.newFlush(),
		k.newBuckets(), k.newLargest())
	return cmd
}

// requestInBucket sends a request scoped to --bucket.
func (k *kvOptions) requestInBucket(cmd *cobra.Command, method string, params ...wire.Pair) (any, error) {
	return k.request(cmd.Context(), method, append(params, pair("bucket", k.bucket)))
}

// bindMethod makes cmd call method and print the result. name is the result's key in JSON output.
func (k *kvOptions) bindMethod(cmd *cobra.Command, method, name string, params func(args []string) (wire.Pairs, error)) *cobra.Command {
	cmd.ValidArgsFunction = k.completeKey
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p, err := params(args)
		if err != nil {
			return err
		}
		result, err := k.requestInBucket(cmd, method, p...)
		return k.printResult(cmd, name, result, err)
	}
	return cmd
}

func (k *kvOptions) newGet() *cobra.Command {
	return &cobra.Command{
		Use:   "get KEY",
		Short: "Print a value",
		Long: `Print the raw value with no trailing newline. On a terminal, control characters
are escaped. Exits with 3 if the key does not exist.`,
		Example: `  coatcheck kv get greeting
  coatcheck kv get page:front > front.html`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: k.completeKey,
		RunE: func(cmd *cobra.Command, args []string) error {
			result, err := k.requestInBucket(cmd, "kv.get", pair("key", args[0]))
			if err != nil {
				return err
			}
			value, found := result.([]byte)
			switch {
			case k.json:
				err = printJSON(cmd.OutOrStdout(), lookupJSON(found, bytesEntry("value", value)))
			case isTerminal(cmd.OutOrStdout()):
				_, err = fmt.Fprint(cmd.OutOrStdout(), display.Escape(string(value)))
			default:
				_, err = cmd.OutOrStdout().Write(value)
			}
			return errors.Join(err, exitUnless(found))
		},
	}
}

// lookupJSON returns the JSON output of a lookup, including entry only if the key was found.
func lookupJSON(found bool, entry wire.Pair) wire.Pairs {
	if !found {
		return wire.Pairs{pair("found", false)}
	}
	return wire.Pairs{pair("found", true), entry}
}

func (k *kvOptions) newSet() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set KEY VALUE|-",
		Short: "Set a value, optionally with a condition",
		Long: `Set a value and print true. If the condition is not met, print false and exit
with 3.

Any existing TTL is cleared unless --keepttl is set.`,
		Example: `  coatcheck kv set greeting hello --ttl 30s
  coatcheck kv set leader "$(hostname)" --nx --ttl 1m
  coatcheck kv set page:front - --ttl 10m < front.html`,
		Args: cobra.ExactArgs(2),
	}
	flags := cmd.Flags()
	flags.Duration("ttl", 0, "time to live (default: no expiry)")
	flags.Bool("nx", false, "only if the key does not exist")
	flags.Bool("xx", false, "only if the key exists")
	ifeq := flags.String("ifeq", "", "only if the value is equal to `VALUE`")
	flags.Bool("keepttl", false, "retain the existing TTL")
	cmd.MarkFlagsMutuallyExclusive("nx", "xx", "ifeq")
	cmd.MarkFlagsMutuallyExclusive("ttl", "keepttl")
	return k.bindMethod(cmd, "kv.set", "set", func(args []string) (wire.Pairs, error) {
		params, err := ttlParam(flags)
		for _, name := range []string{"nx", "xx", "keepttl"} {
			if enabled, _ := flags.GetBool(name); enabled {
				params = append(params, pair(name, true))
			}
		}
		if flags.Changed("ifeq") {
			params = append(params, pair("ifeq", []byte(*ifeq)))
		}
		value, valueErr := k.readValue(cmd, args[1])
		return append(params, pair("key", args[0]), pair("value", value)), errors.Join(err, valueErr)
	})
}

// ttlParam returns the parameter for --ttl, or none when it was not given.
func ttlParam(flags *pflag.FlagSet) (wire.Pairs, error) {
	ttl, err := flags.GetDuration("ttl")
	if !flags.Changed("ttl") {
		return nil, err
	}
	if ttl < time.Millisecond {
		return nil, fmt.Errorf("--ttl must be at least 1ms, got %s; omit it for no expiry", ttl)
	}
	return wire.Pairs{pair("ttl_ms", ttl.Milliseconds())}, err
}

// readValue returns argument, or the contents of standard input if argument is "-".
func (k *kvOptions) readValue(cmd *cobra.Command, argument string) ([]byte, error) {
	if argument != "-" {
		return []byte(argument), nil
	}
	c, err := k.dial(cmd.Context())
	if err != nil {
		return nil, err
	}
	c.Close() // the input may take longer than the daemon runs
	value, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), int64(c.MaxFrame())+1))
	if err != nil {
		return nil, &exitError{exitFailed, fmt.Errorf("read the value from standard input: %w", err)}
	}
	if len(value) > c.MaxFrame() {
		return nil, &exitError{exitTooLarge, fmt.Errorf("too_large: standard input exceeds limits.max_frame, which is %d bytes", c.MaxFrame())}
	}
	return value, nil
}

func (k *kvOptions) newDel() *cobra.Command {
	return &cobra.Command{
		Use:               "del KEY...",
		Short:             "Delete keys",
		Long:              "Delete keys and print the number deleted.",
		Example:           "  coatcheck kv del greeting page:front",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: k.completeKey,
		RunE: func(cmd *cobra.Command, args []string) error {
			removed, err := k.deleteKeys(cmd.Context(), args)
			return k.printResult(cmd, "removed", removed, err)
		},
	}
}

// deleteKeys sends as many requests as the daemon's limits require.
func (k *kvOptions) deleteKeys(ctx context.Context, keys []string) (removed int64, err error) {
	c, err := k.dial(ctx)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	const requestOverhead, keyOverhead = 512, 5
	for len(keys) > 0 {
		var batch [][]byte
		room := c.MaxFrame() - requestOverhead
		for _, key := range keys[:min(len(keys), wire.MaxKeys)] {
			room -= len(key) + keyOverhead
			if room < 0 && batch != nil {
				break
			}
			batch = append(batch, []byte(key))
		}
		count, batchErr := k.call(ctx, c, "kv.del", wire.Pairs{pair("keys", batch), pair("bucket", k.bucket)})
		if batchErr != nil && !hasReason(batchErr, wire.ReasonNotPersisted) { // a full disk must not spare the other keys
			return removed, batchErr
		}
		err = cmp.Or(err, batchErr)
		removed += toInt64(count)
		keys = keys[len(batch):]
	}
	return removed, err
}

func (k *kvOptions) newDelIfEq() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "del-if-eq KEY VALUE|-",
		Short: "Delete a key if it has the given value",
		Long: `Atomically delete KEY if its value equals VALUE, for example to release a lock
by its token. Prints true, or prints false and exits with 3. An expired key
never matches.`,
		Example: `  token=$(openssl rand -hex 16)
  coatcheck kv set report:lock "$token" --nx --ttl 5m && make report
  coatcheck kv del-if-eq report:lock "$token"`,
		Args: cobra.ExactArgs(2),
	}
	return k.bindMethod(cmd, "kv.del_if_eq", "removed", func(args []string) (wire.Pairs, error) {
		value, err := k.readValue(cmd, args[1])
		return wire.Pairs{pair("key", args[0]), pair("value", value)}, err
	})
}

func (k *kvOptions) newIncr() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "incr KEY",
		Short: "Increment a counter",
		Long: `Atomically increment a counter and print the new value. A missing key starts at
0, and an existing TTL is retained. Fails without changing the value if it is
not a decimal 64-bit integer or would overflow.`,
		Example: "  coatcheck kv incr jobs:done\n  coatcheck kv incr stock:4711 --by -1",
		Args:    cobra.ExactArgs(1),
	}
	by := cmd.Flags().Int64("by", 1, "`NUMBER` to add; may be negative")
	cmd.Flags().Duration("ttl", 0, "time to live, applied only if the key is created")
	return k.bindMethod(cmd, "kv.incr_by", "value", func(args []string) (wire.Pairs, error) {
		params, err := ttlParam(cmd.Flags())
		return append(params, pair("key", args[0]), pair("delta", *by)), err
	})
}

func (k *kvOptions) newTTL() *cobra.Command {
	return &cobra.Command{
		Use:   "ttl KEY",
		Short: "Print a key's remaining time to live",
		Long: `Print the remaining TTL in seconds, rounded up, or -1 if the key has no expiry.
With --json, the TTL is in milliseconds. Exits with 3 if the key does not exist.`,
		Example:           "  coatcheck kv ttl greeting",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: k.completeKey,
		RunE: func(cmd *cobra.Command, args []string) error {
			result, err := k.requestInBucket(cmd, "kv.ttl", pair("key", args[0]))
			if err != nil {
				return err
			}
			const missing = -2
			ttlMS := toInt64(result)
			switch {
			case k.json:
				err = printJSON(cmd.OutOrStdout(), lookupJSON(ttlMS != missing, pair("ttl_ms", ttlMS)))
			case ttlMS > 0:
				_, err = fmt.Fprintln(cmd.OutOrStdout(), (ttlMS+999)/1000)
			case ttlMS != missing:
				_, err = fmt.Fprintln(cmd.OutOrStdout(), ttlMS)
			}
			return errors.Join(err, exitUnless(ttlMS != missing))
		},
	}
}

func (k *kvOptions) newScan() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "scan [PREFIX]",
		Short: "List keys",
		Long: `List the keys that start with PREFIX, one per line, in no particular order. Keys
added or deleted during the scan may be omitted. If there are none, standard
error names the other buckets that have keys.`,
		Example:           "  coatcheck kv scan page:\n  coatcheck kv scan --null page: | xargs -0 -r coatcheck kv del",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	null := cmd.Flags().BoolP("null", "0", false, "terminate keys with NUL instead of newline")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		terminator := "\n"
		if *null {
			terminator = "\x00"
		}
		if *null && k.json {
			return errors.New("--null and --json are mutually exclusive")
		}
		return k.printKeys(cmd, strings.Join(args, ""), terminator)
	}
	return cmd
}

// printKeys streams the matching keys. JSON output is buffered into a single array.
func (k *kvOptions) printKeys(cmd *cobra.Command, prefix, terminator string) error {
	c, err := k.dial(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	all := []wire.Pairs{}
	out := bufio.NewWriter(cmd.OutOrStdout())
	onTerminal := isTerminal(cmd.OutOrStdout())
	found := 0
	for cursor, more := int64(0), true; more; more = cursor != 0 {
		result, err := k.call(cmd.Context(), c, "kv.scan", wire.Pairs{
			pair("starts_with", prefix), pair("cursor", cursor), pair("bucket", k.bucket),
		})
		if err != nil {
			return errors.Join(out.Flush(), err)
		}
		var keys [][]byte
		cursor, keys = parseScanResult(result)
		found += len(keys)
		for _, key := range keys {
			switch {
			case k.json:
				all = append(all, wire.Pairs{bytesEntry("key", key)})
			case onTerminal:
				fmt.Fprintf(out, "%s%s", display.QuoteIfNeeded(string(key)), terminator)
			default:
				fmt.Fprintf(out, "%s%s", key, terminator)
			}
		}
	}
	if found == 0 {
		k.suggestBuckets(cmd)
	}
	if k.json {
		return printJSON(cmd.OutOrStdout(), all)
	}
	return out.Flush()
}

func parseScanResult(result any) (cursor int64, keys [][]byte) {
	parts, _ := result.([]any)
	if len(parts) != 2 {
		return 0, nil
	}
	list, _ := parts[1].([]any)
	for _, e := range list {
		if key, ok := e.([]byte); ok {
			keys = append(keys, key)
		}
	}
	return toInt64(parts[0]), keys
}

func (k *kvOptions) newFlush() *cobra.Command {
	return k.bindMethod(&cobra.Command{
		Use:   "flush",
		Short: "Delete all keys in a bucket",
		Long: `Delete all keys in the bucket and print true. Sessions, locks and other buckets
are not affected.`,
		Example: "  coatcheck kv flush --bucket pages",
		Args:    cobra.NoArgs,
	}, "kv.flush", "flushed", func([]string) (wire.Pairs, error) { return nil, nil })
}
