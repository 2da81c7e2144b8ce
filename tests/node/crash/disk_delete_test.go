package crash

import (
	"crypto/rand"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// A multi-key delete runs in batches. One that finds nothing left to delete must not stop the next.
func TestDiskFull_DeletesEveryKeyOfARepeatedDelete(t *testing.T) {
	t.Parallel()
	d := newDaemonOnSmallDisks(t, unlimitedMemory)
	d.requireReadOnlyMode()
	d.Start()
	keys := make([]string, 1500)
	for i := range keys {
		keys[i] = strconv.Itoa(i)
	}
	d.MustCall("kv.mset", "keys", keys, "values", keys)
	d.fillDisks("filler")
	c := d.Dial("s")
	mustFail := func(method string, params ...any) {
		t.Helper()
		_, err := c.Call(t.Context(), method, harness.Params(params...))
		if err == nil {
			t.Fatalf("%s succeeded on a full disk", method)
		}
		assertContains(t, err.Error(), "no space left on device")
	}
	beyondPadding := make([]byte, 512<<10)
	rand.Read(beyondPadding)
	mustFail("kv.set", "key", "large", "value", beyondPadding)

	mustFail("kv.del", "keys", keys[:1000])
	mustFail("kv.del", "keys", keys)
	if left := d.MustCall("kv.exists", "keys", keys); left != int64(0) {
		t.Errorf("%v keys are still served", left)
	}
}

func TestDiskFull_CommandsEndEverySessionAndDeleteEveryKey(t *testing.T) {
	t.Parallel()
	d := newDaemonOnSmallDisks(t, unlimitedMemory)
	d.requireReadOnlyMode()
	d.Start()
	const keysPerRequest = 16_384
	keys := make([]string, keysPerRequest+1)
	for i := range keys {
		keys[i] = strconv.Itoa(i)
	}
	for batch := range slices.Chunk(keys, keysPerRequest) {
		d.MustCall("kv.mset", "keys", batch, "values", batch)
	}
	for _, id := range keys[:200] {
		d.MustCall("session.import", "id", id, "data", "user", "ttl_ms", 3_600_000)
	}
	d.fillDisks("filler")
	beyondPadding := make([]byte, 512<<10)
	rand.Read(beyondPadding)
	_, err := d.Call("kv.set", "key", "large", "value", beyondPadding)
	assertContains(t, fmt.Sprint(err), "no space left on device")

	mustFail := func(args ...string) {
		t.Helper()
		output, _ := exec.Command(harness.Binary, append(args, "--socket", d.Path("s"))...).CombinedOutput()
		assertContains(t, string(output), "no space left on device")
	}
	mustFail("sessions", "end", "--all")
	if left := d.Metric("coatcheck_sessions"); left != 0 {
		t.Errorf("%v sessions are still served", left)
	}
	mustFail(append([]string{"kv", "del"}, keys...)...)
	if left := d.MustCall("kv.exists", "keys", keys[keysPerRequest-1:]); left != int64(0) {
		t.Errorf("%v of the last keys are still served", left)
	}
}
