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

	"weir/consensus"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/node/sink"
	"weir/node/tap"
	"weir/sim/fault"
)

// folder is a lab's pipeline from a directory to a file.
type folder struct {
	*lab
	t       *testing.T
	in, out string
	cfg     tap.Config
	want    []string
}

func inFolder(t *testing.T, cfg tap.Config, f func(*folder)) {
	inLab(t, "tap -> sink", func(l *lab) {
		if l.disks = t.TempDir(); cfg.Shared {
			l.shared(0)
		}
		f(&folder{lab: l, t: t, in: t.TempDir(), out: filepath.Join(l.disks, "out"), cfg: cfg})
	})
}

// add appends a line to each of these files.
func (f *folder) add(names ...string) {
	for _, name := range names {
		line := fmt.Sprint(name, "-", len(f.want))
		had, _ := os.ReadFile(filepath.Join(f.in, name)) // it may be new
		if err := os.WriteFile(filepath.Join(f.in, name), []byte(string(had)+line+"\n"), 0o600); err != nil {
			f.t.Fatal(err)
		}
		f.want = append(f.want, line)
	}
}

func (f *folder) startTap(id string) {
	glob, err := tap.Glob([]string{f.in + "/*"}, f.cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	f.start(id, node.Role{Name: "tap", Tap: glob})
}

func (f *folder) startSink() {
	s, err := sink.OpenFile(sink.FileConfig{Path: f.out})
	if err != nil {
		f.t.Fatal(err)
	}
	f.start("s1", node.Role{Name: "sink", Sink: s})
}

func (f *folder) written() []string {
	b, _ := os.ReadFile(f.out) // it may not exist yet
	return slices.Sorted(slices.Values(strings.Fields(string(b))))
}

// check waits for all lines, and then for as long as it would take any to come twice.
func (f *folder) check() api.Status {
	f.t.Helper()
	f.until("s1", "all lines", func(api.Status) bool { return len(f.written()) >= len(f.want) })
	time.Sleep(15 * time.Second)
	if got, want := f.written(), slices.Sorted(slices.Values(f.want)); !slices.Equal(got, want) {
		f.t.Fatalf("the output is %q, want %q", got, want)
	}
	return f.until("s1", "the status", func(st api.Status) bool { return finished(st) != f.cfg.Watch })
}

// filesOf returns the files of all partitions.
func filesOf(st api.Status) (files api.Files) {
	for _, part := range st.Pipelines[0].Taps {
		files = files.Plus(part.Files)
	}
	return files
}

// Each start of the nodes reads what has come since the last one, also where other nodes get the partitions of a shared glob.
func TestEachStartReadsWhatIsNew(t *testing.T) {
	tier.Slow(t)
	for _, taps := range [][]string{{"t1"}, {"t1", "t2"}} {
		inFolder(t, tap.Config{Shared: len(taps) > 1}, func(f *folder) {
			for _, day := range [][]string{{"m", "n", "o"}, {"a", "n", "z"}, {}, {"m", "b"}} {
				f.add(day...)
				f.startSink()
				for _, id := range taps {
					f.startTap(id)
				}
				files := filesOf(f.check())
				if there, _ := os.ReadDir(f.in); files.Read() != len(day) || files.Passed != len(there)-len(day) {
					t.Errorf("%d of %d files have changed, and status counts %+v", len(day), len(there), files)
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
	inFolder(t, tap.Config{Watch: true}, func(f *folder) {
		f.startSink()
		f.startTap("t1")
		f.add("m", "n")
		f.check()
		for i := range 12 { // more generations than a sink tells apart
			f.add(fmt.Sprint(99-i), "m")
			if time.Sleep(time.Duration(2000+100*i) * time.Millisecond); i%3 == 0 {
				f.check()
				f.kill("t1")
				f.startTap("t1")
			}
		}
		f.check()
	})
}

// A tap without a vote has saved a State without checkpoints. Files that it has read are gone when it starts before the voters.
func TestOldPositionOfAGlobIsNotUsed(t *testing.T) {
	tier.Slow(t)
	inFolder(t, tap.Config{}, func(f *folder) {
		voters := []string{"n1", "n2", "n3"}
		for _, id := range voters {
			f.start(id)
		}
		f.until("n1", "three voters", func(st api.Status) bool { return len(st.Voters) == 3 })
		f.wraps.Propose = func(ctx context.Context, c consensus.Command, next func(context.Context, consensus.Command) error) error {
			for i := range c.Checkpoints { // as if the tap were half way
				c.Checkpoints[i].Done, c.Checkpoints[i].Ledger = false, nil
			}
			return next(ctx, c)
		}
		f.add("a", "a", "b", "c")
		f.startSink()
		f.startTap("t1")
		f.check()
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
		f.check()
	})
}

// The log is recovered from a voter that has missed the last generations. The tap gives them back to it, and reads no file again.
func TestRecoveredLogLacksAGeneration(t *testing.T) {
	tier.Slow(t)
	inFolder(t, tap.Config{Watch: true}, func(f *folder) {
		voters := []string{"n1", "n2", "n3"}
		for _, id := range voters {
			f.start(id)
		}
		f.until("n1", "three voters", func(st api.Status) bool { return len(st.Voters) == 3 })
		f.startSink()
		f.startTap("t1")
		f.add("a")
		f.check()
		st := f.until("s1", "the voters", func(st api.Status) bool { return len(st.Voters) == 3 })
		if !slices.Equal(st.Voters, voters) {
			t.Fatalf("the voters are %v", st.Voters)
		}
		f.kill("n1")
		f.add("b")
		f.until("s1", "the second line", func(api.Status) bool { return len(f.written()) == 2 })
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
		f.add("c")
		f.check()
	})
}

// The leader moves partitions to a node that joins, which then opens the files that the first node had opened.
func TestFileOfAMovedPartitionCountsOnce(t *testing.T) {
	tier.Slow(t)
	inFolder(t, tap.Config{Shared: true}, func(f *folder) {
		names := strings.Fields("a b c d e f g h i j k l")
		f.add(names...)
		f.start("n1")
		f.startTap("t1") // without a sink nothing is acked
		f.until("n1", "open files", func(st api.Status) bool { return len(st.Pipelines) > 0 && filesOf(st).New > 0 })
		f.startTap("t2")
		f.until("n1", "a partition on t2", func(st api.Status) bool {
			return slices.ContainsFunc(st.Pipelines[0].Taps, func(part api.Tap) bool { return part.Node == "t2" })
		})
		f.startSink()
		if got, want := filesOf(f.check()), (api.Files{New: len(names)}); got != want {
			t.Errorf("status counts %+v, want %+v", got, want)
		}
	})
}
