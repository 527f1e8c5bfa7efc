package systemtest

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// eventsPipeline is a format string that takes the tap. Each of the steps would show a lost or a repeated record.
const eventsPipeline = `
pipeline: p
graph: in -> once -> count -> out; in -> all -> raw
roles:
  in:    {tap: %s}
  once:  {dedupe: {key: .id}}
  count: {aggregate: {window: {size: 1m, time: .t}, into: {n: count}}}
  all:   {aggregate: {window: {size: 1m, time: .t}, into: {n: count}}}
  out:   {sink: {sqlite: {file: out.db, table: t, columns: {start: json:window_start, n: json:n}, upsert: [start]}}}
  raw:   {sink: {sqlite: {file: raw.db, table: t, columns: {start: json:window_start, n: json:n}, upsert: [start]}}}
`

// newEventsCluster starts three nodes. A fourth, which serves all roles, is for the restore.
func newEventsCluster(t *testing.T, tap string) *testCluster {
	tier.Need(t, "sqlite3")
	tc := newTestCluster(t, fmt.Sprintf(eventsPipeline, tap), "a=in out raw", "b=once count all", "c=once count all", "new=in once count all out raw")
	tc.writeFile("log.jsonl", "")
	for _, n := range tc.nodes[:3] {
		n.start()
	}
	tc.awaitStatus("two copies", func(st api.Status) bool { return hasLiveVoters(3)(st) && tc.shardsReplicated(st, 3) })
	return tc
}

// clusterCommand returns "weir cluster" with args, for this node.
func (n *testNode) clusterCommand(args ...string) *exec.Cmd {
	cmd := exec.Command("weir", slices.Concat([]string{"cluster"}, args, []string{"--addr", "unix:" + n.socket()})...)
	cmd.Dir = n.cluster.dir
	return cmd
}

func (n *testNode) mustRunCluster(args ...string) {
	if out, err := n.clusterCommand(args...).CombinedOutput(); err != nil {
		n.cluster.failWithLogs(fmt.Sprintf("weir cluster %v: %v: %s", args, err, out))
	}
}

// replaceAllNodes destroys all nodes and their disks, and starts the node "new" without a cluster.
func (tc *testCluster) replaceAllNodes() *testNode {
	tc.kill(tc.nodes...)
	for _, n := range tc.nodes {
		if err := os.RemoveAll(tc.path(n.name)); err != nil {
			tc.t.Fatal(err)
		}
	}
	n := tc.node("new")
	n.seeds = []*testNode{n}
	n.start()
	tc.awaitStatus("the new node", func(api.Status) bool { return true })
	return n
}

// query returns the result of an SQL query, or "" while the table does not exist.
func (tc *testCluster) query(database, sql string) string {
	out, _ := exec.Command("sqlite3", "-cmd", ".timeout 10000", tc.path(database), sql).Output()
	return strings.TrimSpace(string(out))
}

// feedUntilStopped calls send with 0, 1, 2 and so on. stop returns the number of calls.
func feedUntilStopped(t *testing.T, send func(int)) (stop func() int) {
	ctx, cancel := context.WithCancel(t.Context())
	var feeder sync.WaitGroup
	calls := 0
	feeder.Go(func() {
		for ; ctx.Err() == nil; calls++ {
			send(calls)
			time.Sleep(10 * time.Millisecond) // Pace the input.
		}
	})
	t.Cleanup(feeder.Wait)
	return func() int {
		cancel()
		feeder.Wait()
		return calls
	}
}

// TestFullBackupOfFileTap interrupts backups and restores under load. The tables must be those of an undisturbed run.
func TestFullBackupOfFileTap(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newEventsCluster(t, "{file: log.jsonl, follow: true}")
	log, err := os.OpenFile(tc.path("log.jsonl"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	appendSecond := func(second int) { // 20 new events, and one that repeats the very first
		var lines []byte
		for i := range 20 {
			lines = fmt.Appendf(lines, `{"id":%d,"t":%d}`+"\n", second*20+i, second)
		}
		if _, err := fmt.Fprintf(log, `%s{"id":0,"t":%d}`+"\n", lines, second); err != nil {
			t.Error(err)
		}
	}
	stop, a := feedUntilStopped(t, appendSecond), tc.node("a")
	awaitNewRow := func() {
		before := tc.query("out.db", "SELECT max(start) FROM t")
		tc.waitFor("another row", func() bool { return tc.query("out.db", "SELECT max(start) FROM t") > before })
	}
	awaitNewRow()

	// A paused role keeps a backup from settling, so the command and the coordinator die while the tap is held.
	for _, killsNode := range []bool{false, true} {
		a.runWeir("pause", "p/all")
		tc.awaitStatus("records that wait", func(st api.Status) bool {
			return slices.ContainsFunc(st.Edges, func(e api.Edge) bool { return e.To == "all" && e.InflightRecords > 3 })
		})
		b := tc.node("b")
		cmd := b.clusterCommand("backup", "saved", "--full", "--timeout", "1h")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		out, err := a.clusterCommand("backup", "saved", "--full", "--timeout", "2s").CombinedOutput()
		if exitcode.FromProcessError(err) != exitcode.Busy || !bytes.Contains(out, []byte("role p/all is paused")) {
			t.Errorf("got %v: %s, want exit code 75 and the paused role", err, out)
		}
		if killsNode {
			tc.kill(b)
			b.start()
		}
		_, _ = cmd.Process.Kill(), cmd.Wait() // The command fails in any case.
		tc.awaitStatus("a leader", func(st api.Status) bool { return st.Quorum && allAlive(st) && tc.shardsReplicated(st, 3) })
		a.runWeir("resume", "p/all")
		awaitNewRow()
	}
	a.mustRunCluster("backup", "saved", "--full")
	awaitNewRow() // The tables get ahead of the backup.
	seconds := stop()

	n := tc.replaceAllNodes()
	cmd := n.clusterCommand("restore", "saved")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	tc.waitFor("the restore to begin", func() bool { _, err := os.Stat(tc.path("new/state")); return err == nil })
	tc.kill(n)
	n.start()
	tc.awaitStatus("the restarted node", func(api.Status) bool { return true })
	if cmd.Wait() != nil {
		n.mustRunCluster("restore", "saved")
	}
	windows := seconds/60 + 2
	for ; seconds <= windows*60; seconds++ {
		appendSecond(seconds)
	}
	for database, perWindow := range map[string]int{"out.db": 60 * 20, "raw.db": 60 * 21} {
		tc.waitFor("all rows", func() bool { return tc.query(database, "SELECT count(*) FROM t") == strconv.Itoa(windows) })
		if wrong := tc.query(database, fmt.Sprint("SELECT * FROM t WHERE n != ", perWindow)); wrong != "" {
			t.Errorf("%s has these rows, want %d in each:\n%s", database, perWindow, wrong)
		}
	}
}

// TestFullBackupOfHTTPTap checks that each event which was acknowledged before a backup is counted once after the restore.
func TestFullBackupOfHTTPTap(t *testing.T) {
	tier.In(t, tier.E2E)
	addr := servertest.FreeAddr()
	tc := newEventsCluster(t, "{http: '"+addr+"'}")
	post := func(id, second int) bool {
		resp, err := http.Post("http://"+addr, "application/json", strings.NewReader(fmt.Sprintf(`{"id":%d,"t":%d}`, id, second)))
		return err == nil && resp.Body.Close() == nil && resp.StatusCode < http.StatusMultipleChoices
	}
	tc.waitFor("the tap", func() bool { return post(0, 0) })
	var acked atomic.Int64
	stop := feedUntilStopped(t, func(i int) {
		if !post(i+1, 0) {
			t.Errorf("event %d was rejected", i+1)
		}
		acked.Store(int64(i + 1))
	})
	tc.waitFor("100 events", func() bool { return acked.Load() >= 100 })
	ackedBefore := int(acked.Load())
	tc.node("c").mustRunCluster("backup", "saved", "--full")
	last := stop()

	tc.replaceAllNodes().mustRunCluster("restore", "saved")
	tc.waitFor("the tap", func() bool { return post(0, 0) })
	for id := ackedBefore + 1; id <= last; id++ { // The backup may have these, and the dedupe then drops them.
		post(id, 0)
	}
	post(-1, 60)
	tc.waitFor("the row", func() bool { return tc.query("out.db", "SELECT n FROM t") != "" })
	if got := tc.query("out.db", "SELECT n FROM t"); got != strconv.Itoa(last+1) {
		t.Errorf("the window has %s events, want %d", got, last+1)
	}
}

// TestFullBackupRejectsStateAheadOfTap restarts a paused tap whose unacked record is already in the state of one role.
// After a restore, that role would get the record again under a new ID.
func TestFullBackupRejectsStateAheadOfTap(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newEventsCluster(t, "{file: log.jsonl, follow: true}")
	a := tc.node("a")
	a.runWeir("pause", "p/once", "--wait")
	tc.writeFile("log.jsonl", `{"id":1,"t":0}`+"\n"+`{"id":2,"t":60}`+"\n")
	tc.waitFor("a row", func() bool { return tc.query("raw.db", "SELECT n FROM t") == "1" })
	a.runWeir("pause", "p/in")
	tc.kill(a)
	a.start()
	tc.waitFor("the rejection", func() bool {
		out, err := a.clusterCommand("backup", "saved", "--full", "--timeout", "2s").CombinedOutput()
		if err == nil {
			t.Fatal("the backup has succeeded")
		}
		return bytes.Contains(out, []byte("role p/all: its state is ahead of a tap"))
	})
	a.runWeir("resume", "p")
	a.mustRunCluster("backup", "saved", "--full")
}
