package apps

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// mysqld is the path of a MySQL 8.4 server to use instead of MariaDB. Debian has no package of it.
var mysqld = os.Getenv("COATCHECK_TEST_MYSQLD")

// databaseServer is a MariaDB or MySQL server. WordPress connects to it with only its usual grants.
type databaseServer struct {
	t      *testing.T
	socket string
}

func startDatabaseServer(t *testing.T, args ...string) databaseServer {
	t.Helper()
	s := databaseServer{t: t}
	if mysqld == "" {
		s.socket = harness.StartMariaDB(t, args...)
	} else {
		s.socket = startMySQL(t, args)
	}
	s.query("", "SET sql_log_bin = 0; CREATE USER wordpress@localhost;"+
		"GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, INDEX, LOCK TABLES ON `%`.* TO wordpress@localhost;"+
		"CREATE USER replica@'127.0.0.1'; GRANT REPLICATION SLAVE ON *.* TO replica@'127.0.0.1'")
	return s
}

func startMySQL(t *testing.T, args []string) (socket string) {
	t.Helper()
	dir := harness.NewDir(t)
	common := []string{"--no-defaults", "--datadir=" + filepath.Join(dir, "db"), "--tmpdir=" + dir, "--user=root", "--innodb-redo-log-capacity=8M"}
	if out, err := exec.Command(mysqld, append(common, "--initialize-insecure")...).CombinedOutput(); err != nil {
		t.Fatalf("initialize MySQL: %v\n%s", err, out)
	}
	socket = filepath.Join(dir, "db.sock")
	common = append(common, "--socket="+socket, "--skip-networking", "--skip-log-bin", "--skip-name-resolve", "--mysqlx=off",
		"--innodb-flush-log-at-trx-commit=0", "--sync-binlog=0", "--performance-schema=off")
	harness.StartProcess(t, filepath.Join(dir, "db.log"), exec.Command(mysqld, append(common, args...)...)).AwaitSocket(t, socket)
	return socket
}

func (s databaseServer) run(database, command, input string) string {
	s.t.Helper()
	cmd := exec.Command("php", filepath.Join(harness.Root, "tests/compat/apps/wordpress/database.php"), s.socket, database, command)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s %.200q: %v\n%s", command, input, err, out)
	}
	return strings.TrimSpace(string(out))
}

// query runs statements as root, and returns their rows with tabs between the columns.
func (s databaseServer) query(database, statements string) string {
	s.t.Helper()
	return s.run(database, "query", statements)
}

func (s databaseServer) dump(database string) string {
	s.t.Helper()
	return s.run(database, "dump", "")
}

// load replaces a database's tables with those of a dump.
func (s databaseServer) load(database, dump string) {
	s.t.Helper()
	s.awaitNextSecond()
	s.query("", "CREATE DATABASE IF NOT EXISTS "+database+"; USE "+database+";"+dump)
	s.awaitCreationTimeExpiry()
}

func (s databaseServer) rebuildOptionsTable(database string) {
	s.t.Helper()
	s.awaitNextSecond()
	s.query(database, "SET sql_mode = ''; ALTER TABLE wp_options FORCE")
	s.awaitCreationTimeExpiry()
}

// awaitCreationTimeExpiry waits until no host remembers the creation time of a previous table.
func (s databaseServer) awaitCreationTimeExpiry() {
	s.t.Helper()
	expiry := time.Now().Add(time.Second)
	harness.Eventually(s.t, harness.Timeout, "a second has passed", func() (bool, string) { return time.Now().After(expiry), "" })
}

// awaitNextSecond lets the next table differ from all others, since creation times are in seconds.
func (s databaseServer) awaitNextSecond() {
	s.t.Helper()
	// A file's time can lag behind the clock by a tick of the kernel.
	next := time.Now().Truncate(time.Second).Add(time.Second + 20*time.Millisecond)
	harness.Eventually(s.t, harness.Timeout, "the next second begins", func() (bool, string) { return time.Now().After(next), "" })
}

// cpuTime returns the CPU time of the server, including its threads that have exited.
func (s databaseServer) cpuTime() time.Duration {
	s.t.Helper()
	content, err := os.ReadFile(s.query("", "SELECT @@pid_file"))
	harness.Must(s.t, err)
	pid, err := strconv.ParseInt(strings.TrimSpace(string(content)), 10, 32)
	harness.Must(s.t, err)
	var spent unix.Timespec
	harness.Must(s.t, unix.ClockGettime(int32(^pid<<3|2), &spent)) // as clock_getcpuclockid
	return time.Duration(spent.Nano())
}

func (s databaseServer) readCacheRow(database string) string {
	s.t.Helper()
	return s.query(database, "SELECT option_value FROM wp_options WHERE option_name = 'coatcheck_cache'")
}

// startPrimaries starts two empty servers that replicate each other over loopback.
func startPrimaries(t *testing.T) (servers [2]databaseServer) {
	t.Helper()
	var ports [2]int
	for i := range servers {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		harness.Must(t, err)
		ports[i] = listener.Addr().(*net.TCPAddr).Port
		harness.Must(t, listener.Close())
		servers[i] = startDatabaseServer(t, "--skip-networking=0", "--skip-name-resolve", "--bind-address=127.0.0.1", fmt.Sprint("--port=", ports[i]),
			"--log-bin=binlog", fmt.Sprint("--server-id=", i+1), "--auto-increment-increment=2", fmt.Sprint("--auto-increment-offset=", i+1))
	}
	follow := "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_USER = 'replica', MASTER_PORT = %d; START REPLICA"
	if mysqld != "" {
		follow = "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_USER = 'replica', SOURCE_PORT = %d; START REPLICA"
	}
	for i, s := range servers {
		s.query("", fmt.Sprintf(follow, ports[1-i]))
	}
	return servers
}

// awaitReplication waits until the replica has applied everything that s has committed.
func (s databaseServer) awaitReplication(replica databaseServer) {
	s.t.Helper()
	status, wait := "SHOW MASTER STATUS", "MASTER_POS_WAIT"
	if mysqld != "" {
		status, wait = "SHOW BINARY LOG STATUS", "SOURCE_POS_WAIT"
	}
	position := strings.Fields(s.query("", status))
	if replica.query("", fmt.Sprintf("SELECT %s('%s', %s, 60) >= 0", wait, position[0], position[1])) != "1" {
		s.t.Fatalf("replication has stopped: %s", replica.query("", "SHOW REPLICA STATUS"))
	}
}
