package sim

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// A run finishes, and all nodes die when only the voters have saved that. The file grows, and the others restart before the
// voters do. The new lines must arrive once.
func TestFinishedFileGrowsWithoutALeader(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		in, out := filepath.Join(tc.dataRoot, "in"), filepath.Join(tc.dataRoot, "out")
		check := func(err error) {
			tc.t.Helper()
			if err != nil {
				tc.t.Fatal(err)
			}
		}
		written := func() []string {
			b, _ := os.ReadFile(out) // it may not exist yet
			return strings.Fields(string(b))
		}
		release := make(chan struct{})
		startEnds := func(start func(string, ...node.Role) *testNode) {
			sink, err := write.OpenFile(write.FileConfig{Path: out})
			check(err)
			tap, err := read.NewFileTap(in, text.Config{})
			check(err)
			start("s1", node.Role{Name: "sink", Sink: heldAckSink{sink.(fileSink), release}})
			start("t1", node.Role{Name: "tap", Tap: tap})
		}
		voters := []string{"n1", "n2", "n3"}
		for _, id := range voters {
			tc.start(id)
		}
		tc.waitFor("n1", "three voters", hasVoters(3))
		check(os.WriteFile(in, []byte("1\n2\n"), 0o600))
		startEnds(tc.start)
		tc.waitFor("n1", "a line", func(api.Status) bool { return len(written()) > 0 })
		time.Sleep(3 * time.Second)           // virtual time, in which the tap's node saves its claim
		unfinished := make(map[string][]byte) // by path, the saved states of the nodes that do not vote
		for _, id := range []string{"s1", "t1"} {
			path := filepath.Join(tc.dataRoot, id, "log")
			saved, err := os.ReadFile(path)
			check(err)
			unfinished[path] = saved
		}
		close(release)
		tc.waitFor("n1", "finished", isFinished)
		time.Sleep(3 * time.Second) // The voters save the end of the run.
		for _, id := range append(voters, "s1", "t1") {
			tc.kill(id)
		}

		for path, saved := range unfinished {
			check(os.WriteFile(path, saved, 0o600))
		}
		check(os.WriteFile(in, []byte("1\n2\n3\n4\n"), 0o600))
		startEnds(tc.restart)
		time.Sleep(10 * time.Second) // The tap gives up waiting for a leader.
		tc.kill("s1")
		tc.kill("t1")
		for _, id := range voters {
			tc.restart(id)
		}
		startEnds(tc.restart)
		tc.waitFor("n1", "the new lines", func(st api.Status) bool { return isFinished(st) && len(written()) >= 4 })
		time.Sleep(3 * time.Second) // A second generation would have repeated them by then.
		if got := slices.Sorted(slices.Values(written())); !slices.Equal(got, []string{"1", "2", "3", "4"}) {
			tc.t.Errorf("the sink has %q, want each of 1 to 4 once", got)
		}
	})
}
