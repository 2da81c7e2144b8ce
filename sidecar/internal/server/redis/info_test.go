package redis

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestInfo_ListsDatabasesAmongManyBuckets(t *testing.T) {
	executor := newMemoryExecutor()
	for i := range maxKeyspaces {
		header := command.ForKey(command.Keyspace{Tenant: "test", Bucket: fmt.Sprint("product_", i)}, []byte("prices"))
		_, err := executor.Do(t.Context(), &command.Set{Header: header, Value: make([]byte, 100)})
		check.Must(t, err)
	}
	s, listener := newServer(t, executor)
	go s.Serve()
	defer mustClose(t, s)
	c := dial(t, listener.Addr().String())
	const used = 20
	for db := range used {
		c.send("SELECT", fmt.Sprint(db))
		c.send("SET", fmt.Sprint("key", db), "v")
	}
	c.send("INFO", "keyspace")
	c.send("QUIT")
	if replies := c.readUntilClosed(); strings.Count(replies, ":keys=1,") != used {
		t.Errorf("replies = %q, want %d databases", replies, used)
	}
}
