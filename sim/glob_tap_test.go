package sim

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/internal/connector/text"
	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// globPipeline is a testCluster whose pipeline copies the lines of all files in the directory in to the file out.
type globPipeline struct {
	*testCluster
	t       *testing.T
	in, out string
	cfg     text.Config
	want    []string
}

func withGlobPipeline(t *testing.T, cfg text.Config, f func(*globPipeline)) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		if tc.dataRoot = t.TempDir(); cfg.Shared {
			tc.shareTapPartitions(0)
		}
		f(&globPipeline{testCluster: tc, t: t, in: t.TempDir(), out: filepath.Join(tc.dataRoot, "out"), cfg: cfg})
	})
}

// appendLines appends a new, unique line to each of the named input files.
func (f *globPipeline) appendLines(names ...string) {
	for _, name := range names {
		line := fmt.Sprint(name, "-", len(f.want))
		old, _ := os.ReadFile(filepath.Join(f.in, name)) // the file may not exist yet
		if err := os.WriteFile(filepath.Join(f.in, name), []byte(string(old)+line+"\n"), 0o600); err != nil {
			f.t.Fatal(err)
		}
		f.want = append(f.want, line)
	}
}

func (f *globPipeline) startTap(id string) {
	glob, err := read.NewGlobTap([]string{f.in + "/*"}, f.cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	f.start(id, node.Role{Name: "tap", Tap: glob})
}

func (f *globPipeline) startSink() {
	s, err := write.OpenFile(write.FileConfig{Path: f.out})
	if err != nil {
		f.t.Fatal(err)
	}
	f.start("s1", node.Role{Name: "sink", Sink: s})
}

func (f *globPipeline) written() []string {
	b, _ := os.ReadFile(f.out) // the file may not exist yet
	return slices.Sorted(slices.Values(strings.Fields(string(b))))
}

// checkOutput waits for all lines, and then for as long as a duplicate could take to arrive. It checks that the output
// has each line once, and returns the status.
func (f *globPipeline) checkOutput() api.Status {
	f.t.Helper()
	f.waitFor("s1", "all lines", func(api.Status) bool { return len(f.written()) >= len(f.want) })
	time.Sleep(15 * time.Second)
	if got, want := f.written(), slices.Sorted(slices.Values(f.want)); !slices.Equal(got, want) {
		f.t.Fatalf("the output is %q, want %q", got, want)
	}
	return f.waitFor("s1", "the status", func(st api.Status) bool { return isFinished(st) != f.cfg.Watch })
}

// totalFileCounts sums the file counts of all partitions.
func totalFileCounts(st api.Status) (files api.Files) {
	for _, part := range st.Pipelines[0].Taps {
		files = files.Plus(part.Files)
	}
	return files
}

// Each start of the nodes reads only what was added since the previous one, even if the partitions of a shared glob
// move to other nodes.
func TestEachStartReadsWhatIsNew(t *testing.T) {
	tier.Slow(t)
	for _, taps := range [][]string{{"t1"}, {"t1", "t2"}} {
		withGlobPipeline(t, text.Config{Shared: len(taps) > 1}, func(f *globPipeline) {
			for _, day := range [][]string{{"m", "n", "o"}, {"a", "n", "z"}, {}, {"m", "b"}} {
				f.appendLines(day...)
				f.startSink()
				for _, id := range taps {
					f.startTap(id)
				}
				files := totalFileCounts(f.checkOutput())
				if entries, _ := os.ReadDir(f.in); files.Read() != len(day) || files.Passed != len(entries)-len(day) {
					t.Errorf("%d of %d files have changed, and status counts %+v", len(day), len(entries), files)
				}
				for _, id := range append(taps, "s1") {
					f.kill(id)
				}
			}
		})
	}
}

func TestWatchedFilesAreReadOnce(t *testing.T) {
	tier.Slow(t)
	withGlobPipeline(t, text.Config{Watch: true}, func(f *globPipeline) {
		f.startSink()
		f.startTap("t1")
		f.appendLines("m", "n")
		f.checkOutput()
		for i := range 12 { // more generations than a sink can distinguish
			f.appendLines(fmt.Sprint(99-i), "m")
			if time.Sleep(time.Duration(2000+100*i) * time.Millisecond); i%3 == 0 {
				f.checkOutput()
				f.kill("t1")
				f.startTap("t1")
			}
		}
		f.checkOutput()
	})
}

// A tap's node is not a voter, and has saved a cluster state without checkpoints. It restarts before the voters, after
// a file that it has read was deleted. No line may be read again.
func TestOldPositionOfAGlobIsNotUsed(t *testing.T) {
	tier.Slow(t)
	// As on any node with a data directory, the tap stores its list of files, which shows which of them were read.
	withGlobPipeline(t, text.Config{LedgerDir: t.TempDir()}, func(f *globPipeline) {
		voters := []string{"n1", "n2", "n3"}
		for _, id := range voters {
			f.start(id)
		}
		f.waitFor("n1", "three voters", func(st api.Status) bool { return len(st.Voters) == 3 })
		f.wraps.Propose = func(ctx context.Context, c state.Command, next func(context.Context, state.Command) error) error {
			for i := range c.Checkpoints { // as if the tap were only halfway through
				c.Checkpoints[i].Done, c.Checkpoints[i].ReadHistory = false, nil
			}
			return next(ctx, c)
		}
		f.appendLines("a", "a", "b", "c")
		f.startSink()
		f.startTap("t1")
		f.checkOutput()
		for _, id := range append(voters, "s1", "t1") {
			f.kill(id)
		}
		if err := os.Remove(filepath.Join(f.in, "a")); err != nil {
			t.Fatal(err)
		}
		f.startSink()
		f.startTap("t1")
		time.Sleep(10 * time.Second)
		for _, id := range voters {
			f.start(id)
		}
		f.checkOutput()
	})
}

// The Raft log is recovered from a voter that has missed the latest generations. The tap restores them to the log, and
// reads no file again.
func TestRecoveredLogLacksAGeneration(t *testing.T) {
	tier.Slow(t)
	withGlobPipeline(t, text.Config{Watch: true}, func(f *globPipeline) {
		voters := []string{"n1", "n2", "n3"}
		for _, id := range voters {
			f.start(id)
		}
		f.waitFor("n1", "three voters", func(st api.Status) bool { return len(st.Voters) == 3 })
		f.startSink()
		f.startTap("t1")
		f.appendLines("a")
		f.checkOutput()
		st := f.waitFor("s1", "the voters", func(st api.Status) bool { return len(st.Voters) == 3 })
		if !slices.Equal(st.Voters, voters) {
			t.Fatalf("the voters are %v", st.Voters)
		}
		f.kill("n1")
		f.appendLines("b")
		f.waitFor("s1", "the second line", func(api.Status) bool { return len(f.written()) == 2 })
		time.Sleep(time.Second)
		lift := f.net.Impose(fault.Cut{}, fault.Scope{From: []string{"n1"}, Both: true})
		f.kill("n2")
		f.kill("n3")
		old := f.restart("n1")
		time.Sleep(5 * time.Second)
		if _, err := old.Recover(context.Background(), api.Recover{Cluster: old.Cluster()}); err != nil {
			t.Fatal(err)
		}
		lift()
		f.appendLines("c")
		f.checkOutput()
	})
}

// The leader moves partitions to a joining node, which opens files that the first node has already opened. The status
// counts each file once.
func TestFileOfAMovedPartitionCountsOnce(t *testing.T) {
	tier.Slow(t)
	withGlobPipeline(t, text.Config{Shared: true}, func(f *globPipeline) {
		names := strings.Fields("a b c d e f g h i j k l")
		f.appendLines(names...)
		f.start("n1")
		f.startTap("t1") // without a sink nothing is acked
		f.waitFor("n1", "open files", func(st api.Status) bool { return len(st.Pipelines) > 0 && totalFileCounts(st).New > 0 })
		f.startTap("t2")
		f.waitFor("n1", "a partition on t2", func(st api.Status) bool {
			return slices.ContainsFunc(st.Pipelines[0].Taps, func(part api.Tap) bool { return part.Node == "t2" })
		})
		f.startSink()
		if got, want := totalFileCounts(f.checkOutput()), (api.Files{New: len(names)}); got != want {
			t.Errorf("status counts %+v, want %+v", got, want)
		}
	})
}
