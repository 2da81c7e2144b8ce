package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// keyspace is a command on the values of a bucket.
type keyspace struct {
	asker
	bucket string
}

func newKV() *cobra.Command {
	var k keyspace
	cmd := &cobra.Command{
		Use:   "kv",
		Short: "Read and change values",
		Long: `Read and change values.

Values are bytes. If VALUE is -, the command reads it from standard input,
including a newline at its end. get prints exactly the bytes of the value. In
JSON, keys and values that are not valid UTF-8 are in "key_base64" and
"value_base64" instead of "key" and "value".`,
		Example: "  coatcheck kv set greeting hello --ttl 30s\n  coatcheck kv get greeting",
		Args:    cobra.NoArgs,
		RunE:    help,
	}
	k.addAll(cmd.PersistentFlags())
	cmd.PersistentFlags().StringVar(&k.bucket, "bucket", "", "`NAME` of the bucket")
	cmd.AddCommand(k.get(), k.set(), k.del(), k.delIfEq(), k.incr(), k.ttl(), k.scan(), k.flush())
	return cmd
}

// do calls one method of the bucket.
func (k *keyspace) do(cmd *cobra.Command, method string, params ...wire.Pair) (any, error) {
	return k.ask(cmd.Context(), method, append(params, pair("bucket", k.bucket)))
}

// asks makes cmd call a method and show the answer under a name.
func (k *keyspace) asks(cmd *cobra.Command, method, name string, params func(args []string) (wire.Pairs, error)) *cobra.Command {
	cmd.ValidArgsFunction = k.completeKey
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p, err := params(args)
		if err != nil {
			return err
		}
		answer, err := k.do(cmd, method, p...)
		return k.show(cmd, name, answer, err)
	}
	return cmd
}

func (k *keyspace) get() *cobra.Command {
	return &cobra.Command{
		Use:   "get KEY",
		Short: "Print a value",
		Long: `Print the bytes of a value and nothing else. If the key does not exist, the exit
code is 3.`,
		Example: `  coatcheck kv get greeting
  coatcheck kv get page:front > front.html`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: k.completeKey,
		RunE: func(cmd *cobra.Command, args []string) error {
			answer, err := k.do(cmd, "kv.get", pair("key", args[0]))
			if err != nil {
				return err
			}
			value, found := answer.([]byte)
			if k.json {
				err = printJSON(cmd.OutOrStdout(), foundEntries(found, bytesEntry("value", value)))
			} else {
				_, err = cmd.OutOrStdout().Write(value)
			}
			return errors.Join(err, yes(found))
		},
	}
}

// foundEntries returns the JSON entries for a key: whether it exists, and if so, entry.
func foundEntries(found bool, entry wire.Pair) wire.Pairs {
	if !found {
		return wire.Pairs{pair("found", false)}
	}
	return wire.Pairs{pair("found", true), entry}
}

func (k *keyspace) set() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set KEY VALUE|-",
		Short: "Set a value, optionally under a condition",
		Long: `Set a value and print true. If the condition is not met, print false and exit
with code 3.

Without --keepttl, the value loses the expiry time that it had.`,
		Example: `  coatcheck kv set greeting hello --ttl 30s
  coatcheck kv set leader "$(hostname)" --nx --ttl 1m
  coatcheck kv set page:front - --ttl 10m < front.html`,
		Args: cobra.ExactArgs(2),
	}
	flags := cmd.Flags()
	flags.Duration("ttl", 0, "`TIME` until the value expires; without it, the value never expires")
	flags.Bool("nx", false, "only if the key does not exist")
	flags.Bool("xx", false, "only if the key exists")
	ifeq := flags.String("ifeq", "", "only if the value is equal to `VALUE`")
	flags.Bool("keepttl", false, "keep the expiry time of the value")
	cmd.MarkFlagsMutuallyExclusive("nx", "xx", "ifeq")
	cmd.MarkFlagsMutuallyExclusive("ttl", "keepttl")
	return k.asks(cmd, "kv.set", "set", func(args []string) (wire.Pairs, error) {
		params, err := ttlParam(flags)
		for _, name := range []string{"nx", "xx", "keepttl"} {
			if given, _ := flags.GetBool(name); given {
				params = append(params, pair(name, true))
			}
		}
		if flags.Changed("ifeq") {
			params = append(params, pair("ifeq", []byte(*ifeq)))
		}
		value, valueErr := valueOf(cmd, args[1])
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
		return nil, fmt.Errorf("--ttl is %s; it must be at least 1ms (leave it out for a value that does not expire)", ttl)
	}
	return wire.Pairs{pair("ttl_ms", ttl.Milliseconds())}, err
}

// maxValue is the size of the largest value that a daemon can accept: the maximum of
// limits.max_frame.
const maxValue = 256 << 20

// valueOf returns an argument's bytes, or standard input's for "-".
func valueOf(cmd *cobra.Command, argument string) ([]byte, error) {
	if argument != "-" {
		return []byte(argument), nil
	}
	value, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), maxValue+1))
	if err != nil {
		return nil, &exitError{exitFailed, fmt.Errorf("read the value from standard input: %w", err)}
	}
	if len(value) > maxValue {
		return nil, &exitError{exitTooLarge, fmt.Errorf("the value on standard input is longer than %d bytes, which no daemon accepts", maxValue)}
	}
	return value, nil
}

func (k *keyspace) del() *cobra.Command {
	return k.asks(&cobra.Command{
		Use:     "del KEY...",
		Short:   "Remove values",
		Long:    "Remove values and print how many existed.",
		Example: "  coatcheck kv del greeting page:front",
		Args:    cobra.MinimumNArgs(1),
	}, "kv.del", "removed", func(args []string) (wire.Pairs, error) {
		keys := make([][]byte, 0, len(args))
		for _, key := range args {
			keys = append(keys, []byte(key))
		}
		return wire.Pairs{pair("keys", keys)}, nil
	})
}

func (k *keyspace) delIfEq() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "del-if-eq KEY VALUE|-",
		Short: "Remove a value if it is equal to another",
		Long: `Remove a value if it is equal to VALUE, in one step. This releases a lock by the
token that took it. The command prints true, or prints false and exits with code
3. An expired value is never equal.`,
		Example: `  token=$(openssl rand -hex 16)
  coatcheck kv set report:lock "$token" --nx --ttl 5m && make report
  coatcheck kv del-if-eq report:lock "$token"`,
		Args: cobra.ExactArgs(2),
	}
	return k.asks(cmd, "kv.del_if_eq", "removed", func(args []string) (wire.Pairs, error) {
		value, err := valueOf(cmd, args[1])
		return wire.Pairs{pair("key", args[0]), pair("value", value)}, err
	})
}

func (k *keyspace) incr() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "incr KEY",
		Short: "Add to an integer",
		Long: `Add to an integer and print the sum. A missing key counts as 0. The expiry time
stays. If the value is not a decimal 64-bit integer, or if the sum does not fit,
nothing changes.`,
		Example: "  coatcheck kv incr jobs:done\n  coatcheck kv incr stock:4711 --by -1",
		Args:    cobra.ExactArgs(1),
	}
	by := cmd.Flags().Int64("by", 1, "`NUMBER` to add; a negative one counts down")
	cmd.Flags().Duration("ttl", 0, "`TIME` until the value expires, if the key is new")
	return k.asks(cmd, "kv.incr_by", "value", func(args []string) (wire.Pairs, error) {
		params, err := ttlParam(cmd.Flags())
		return append(params, pair("key", args[0]), pair("delta", *by)), err
	})
}

func (k *keyspace) ttl() *cobra.Command {
	return &cobra.Command{
		Use:   "ttl KEY",
		Short: "Print the time until a value expires",
		Long: `Print the seconds until a value expires, rounded up. If it does not expire,
print -1. If the key does not exist, the exit code is 3. With --json, the answer
is in milliseconds.`,
		Example:           "  coatcheck kv ttl greeting",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: k.completeKey,
		RunE: func(cmd *cobra.Command, args []string) error {
			answer, err := k.do(cmd, "kv.ttl", pair("key", args[0]))
			if err != nil {
				return err
			}
			const missing = -2
			left := number(answer)
			switch {
			case k.json:
				err = printJSON(cmd.OutOrStdout(), foundEntries(left != missing, pair("ttl_ms", left)))
			case left > 0:
				_, err = fmt.Fprintln(cmd.OutOrStdout(), (left+999)/1000)
			case left != missing:
				_, err = fmt.Fprintln(cmd.OutOrStdout(), left)
			}
			return errors.Join(err, yes(left != missing))
		},
	}
}

func (k *keyspace) scan() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "scan [PREFIX]",
		Short: "List keys",
		Long: `List the keys that begin with PREFIX, one on each line, in no particular order.
Keys that are added or removed during the listing may be missing.`,
		Example:           "  coatcheck kv scan page:\n  coatcheck kv scan --null page: | xargs -0 -r coatcheck kv del",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	null := cmd.Flags().BoolP("null", "0", false, "end each key with a NUL byte, for keys that contain newlines")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		end := "\n"
		if *null {
			end = "\x00"
		}
		if *null && k.json {
			return errors.New("give at most one of --null and --json")
		}
		return k.list(cmd, strings.Join(args, ""), end)
	}
	return cmd
}

// list prints the keys as they arrive. For JSON it collects them into one list first.
func (k *keyspace) list(cmd *cobra.Command, prefix, end string) error {
	c, err := k.dial(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	all, out := []wire.Pairs{}, bufio.NewWriter(cmd.OutOrStdout())
	for cursor, more := int64(0), true; more; more = cursor != 0 {
		answer, err := k.call(cmd.Context(), c, "kv.scan", wire.Pairs{
			pair("starts_with", prefix), pair("cursor", cursor), pair("bucket", k.bucket),
		})
		if err != nil {
			return errors.Join(out.Flush(), err)
		}
		var keys [][]byte
		cursor, keys = scanned(answer)
		for _, key := range keys {
			if k.json {
				all = append(all, wire.Pairs{bytesEntry("key", key)})
			} else {
				fmt.Fprintf(out, "%s%s", key, end)
			}
		}
	}
	if k.json {
		return printJSON(cmd.OutOrStdout(), all)
	}
	return out.Flush()
}

// scanned returns the parts of kv.scan's answer.
func scanned(answer any) (cursor int64, keys [][]byte) {
	parts, _ := answer.([]any)
	if len(parts) != 2 {
		return 0, nil
	}
	list, _ := parts[1].([]any)
	for _, e := range list {
		if key, ok := e.([]byte); ok {
			keys = append(keys, key)
		}
	}
	return number(parts[0]), keys
}

func (k *keyspace) flush() *cobra.Command {
	return k.asks(&cobra.Command{
		Use:   "flush",
		Short: "Remove all values of the bucket",
		Long: `Remove all values of the bucket at once, and print true. Sessions, locks and
other buckets stay.`,
		Example: "  coatcheck kv flush --bucket pages",
		Args:    cobra.NoArgs,
	}, "kv.flush", "flushed", func([]string) (wire.Pairs, error) { return nil, nil })
}
