package follow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/glob"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// fakeFollowNode simulates the runner, the Raft log and a deduplicating sink around a following tap. It must run in a
// synctest bubble.
type fakeFollowNode struct {
	t              *testing.T
	dir, pattern   string
	cfg            text.Config
	fromEnd        bool
	closeIdleFiles bool // all tails close their files between time slices
	withholdAcks   bool
	keepDuplicates bool

	tap    stream.Tap
	reader stream.Reader
	next   int

	generation, acked            int
	history                      []byte
	ackedPosition, firstPosition stream.Position

	bodies     map[[2]int]string // by generation and sequence number
	lines      []string
	duplicates int
}

func newFakeFollowNode(t *testing.T, pattern string, cfg text.Config) *fakeFollowNode {
	n := &fakeFollowNode{t: t, dir: t.TempDir(), pattern: pattern, cfg: cfg, bodies: make(map[[2]int]string)}
	t.Cleanup(func() { n.runScript("crash") })
	return n
}

// runScript runs the commands of runRotationScript, and "start", "crash" and "hold" for the node. The node reads only
// during the pauses "look", "wait", "settle" and "age".
func (n *fakeFollowNode) runScript(script string) {
	pauses := map[string]time.Duration{"look": 290 * time.Millisecond, "wait": time.Second, "settle": 15 * time.Second, "age": 2 * retiredOffsetTTL}
	for step := range strings.SplitSeq(script, ";") {
		switch {
		case pauses[step] > 0:
			n.readFor(pauses[step])
		case step == "hold":
			n.withholdAcks = true
		case step == "start" && strings.Contains(n.pattern, "*"):
			listerCfg := n.cfg
			listerCfg.Watch = true
			files := taptest.Must(filelist.ForPatterns([]string{glob.Quote(n.dir) + "/" + n.pattern}, listerCfg))
			n.tap = taptest.Must(NewTap(Spec{Path: files.Partition, Glob: files, Config: n.cfg, FromEnd: n.fromEnd}))
		case step == "start":
			n.tap = taptest.Must(NewTap(Spec{Path: n.dir + "/" + n.pattern, Config: n.cfg, FromEnd: n.fromEnd}))
		case step != "crash":
			runRotationScript(n.t, n.dir, step)
		case n.reader != nil:
			if r, ok := n.reader.(*tailReader); ok && r.journal != nil {
				r.journal.close()
			}
			_ = n.reader.Close()
			n.reader = nil
			n.withholdAcks = false
		}
	}
}

func (n *fakeFollowNode) open() {
	ctx, tap := n.t.Context(), n.tap
	partition := taptest.Must(tap.Partitions(ctx))[0]
	rereads, _ := tap.(stream.RereadTap)
	if rereads != nil {
		tap = rereads.SkipHistory(n.history)
	}
	var err error
	if n.ackedPosition == nil && n.firstPosition != nil {
		n.reader, err = tap.(stream.Comparer).Again(ctx, partition, n.firstPosition)
	} else {
		n.reader, err = tap.Open(ctx, partition, n.ackedPosition)
	}
	n.next = n.acked
	switch r, _ := n.reader.(*tailReader); {
	case errors.Is(err, stream.ErrReset) && rereads != nil:
		n.startGeneration(taptest.Must(rereads.ReadHistory(ctx, partition, n.history, n.ackedPosition)))
	case errors.Is(err, stream.ErrReset):
		n.startGeneration(nil)
	case err != nil:
		n.t.Fatal(err)
	case r != nil && n.closeIdleFiles:
		r.tailSet.maxOpenFiles = 0
	}
}

func (n *fakeFollowNode) startGeneration(history []byte) {
	n.generation++
	n.history = history
	n.acked = 0
	n.ackedPosition, n.firstPosition = nil, nil
	n.open()
}

func (n *fakeFollowNode) readFor(d time.Duration) {
	ctx, cancel := context.WithTimeout(n.t.Context(), d)
	defer cancel()
	if n.reader == nil {
		n.open()
	}
	for {
		switch out, at, err := n.reader.Next(ctx); {
		case errors.Is(err, context.DeadlineExceeded):
			return
		case err == io.EOF:
			n.startGeneration(taptest.Must(n.reader.(stream.HistoryReader).ReadHistory(ctx, n.ackedPosition, true)))
		case err != nil && !errors.Is(err, stream.ErrGone):
			n.t.Fatal(err)
		default:
			n.deliver(string(out.Body), bytes.Clone(at))
		}
	}
}

func (n *fakeFollowNode) deliver(body string, at stream.Position) {
	id := [2]int{n.generation, n.next}
	n.next++
	switch previous, seen := n.bodies[id]; {
	case body == "":
	case seen && previous != body:
		n.t.Errorf("%.50q has the ID of %.50q", body, previous)
	case seen && !n.keepDuplicates:
		n.duplicates++
	default:
		n.bodies[id] = body
		n.lines = append(n.lines, strings.Split(body, "\n")...)
	}
	if n.firstPosition == nil {
		n.firstPosition = at
	}
	if n.withholdAcks {
		return
	}
	n.ackedPosition, n.acked = at, n.next
	n.reader.Done(at, nil)
	if r, ok := n.reader.(*tailReader); ok {
		if ledger := r.Interim(); ledger != nil {
			n.history = ledger
		}
	}
}

// expectLines compares the received lines, or event messages with + for each newline, with want. Order is checked only
// among those with the same first letter.
func (n *fakeFollowNode) expectLines(want string) {
	n.t.Helper()
	got := strings.Fields(strings.NewReplacer(`{"message":"`, "", `"}`, "", `\n`, "+").Replace(strings.Join(n.lines, " ")))
	slices.SortStableFunc(got, func(a, b string) int { return cmp.Compare(a[0], b[0]) })
	if got := strings.Join(got, " "); got != want {
		n.t.Errorf("got %s, want %s", got, want)
	}
}

// Each change is made while the tap runs, while its records are unacked, and while it is down. The pattern may match
// rotated names.
func TestFollowGlob(t *testing.T) {
	tier.Slow(t)
	const renamed, copied = "rename a.log a.log.1;write a.log ", "copy a.log a.log.1;wait;truncate a.log;append a.log "
	for _, tc := range []struct{ name, change, want string }{
		{"grow and appear", "append a.log a2/a;write d/e/c.log c1/;wait;append a.log 3/", "a1 a2 a3 b1 c1"},
		{"renamed", "append a.log a2;" + renamed + "a3/", "a1 a2 a3 b1"},
		{"renamed twice", renamed + "a2/;settle;rename a.log.1 a.log.2;" + renamed + "a3/", "a1 a2 a3 b1"},
		{"renamed and compressed", renamed + "a2/;settle;pack a.log.1;append a.log a3/", "a1 a2 a3 b1"},
		{"renamed with a date", "append a.log a2/;rename a.log a-20260102.log;write a.log a3/", "a1 a2 a3 b1"},
		{"copied twice", copied + "a2/;settle;rename a.log.1 a.log.2;" + copied + "a3/", "a1 a2 a3 b1"},
		{"new and rotated", "write c.log.2 c1/;write c.log.1 c2/;write c.log c3/", "a1 b1 c1 c2 c3"},
		{"rotated, and the old one deleted", "remove a.log;write a.log.1 a2/;write a.log a3/", "a1 a2 a3 b1"},
		{"moved to another match", "rename a.log z.log;append z.log a2/;settle;append z.log a3/", "a1 a2 a3 b1"},
		{"back after a pause", "rename a.log a.log.1;settle;write a.log a2/", "a1 a2 b1"},
		{"deleted, and the same text elsewhere", "remove a.log;settle;write a2.log a1/a2/", "a1 a1 a2 b1"},
		{"a long line", "append a.log far-too-long-;wait;append a.log a-line/a2/", "a1 a2 b1"},
		{"a twin", "write a-1.log a1/;settle;append a-1.log a2/", "a1 a1 a2 b1"},
		{"a link", "link a.log now.log;wait;append a.log a2/", "a1 a2 b1"},
		{"no text", "write c.log \xff\xfex/;write d.log/x y/;loop e.log;append a.log a2/", "a1 a2 b1"},
	} {
		down := strings.NewReplacer(";wait", "", ";settle", "").Replace(tc.change)
		for when, script := range map[string]string{"live": tc.change, "unacked": "hold;" + tc.change + ";wait;crash;start", "down": "crash;" + down + ";start"} {
			for _, pattern := range []string{"**/*.log", "**/*.log*"} {
				t.Run(fmt.Sprint(tc.name, ",", when, ",", len(pattern)), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) {
						n := newFakeFollowNode(t, pattern, text.Config{Block: when == "down", RecordMax: 10, LedgerDir: t.TempDir()})
						n.closeIdleFiles = when == "unacked"
						n.runScript("write a.log a1/;write b.log b1/;start;wait;" + script + ";settle;crash;start;settle")
						n.expectLines(tc.want)
					})
				})
			}
		}
	}
}

func TestFollowGlobWhileItRuns(t *testing.T) {
	for _, tc := range []struct{ name, script, want string }{
		{"a line comes soon", "write a.log a1/;start;settle;append a.log a2/;look", "a1 a2"},
		{"a file comes soon", "start;settle;write d/x y;wait;write d/a.log a1/;look", "a1"},
		{"a deleted file is finished", "write a.log a1/;start;wait;append a.log a2/a3;remove a.log;settle", "a1 a2 a3"},
		{"the copy lacks a line that was read", "write a.log a1/;start;wait;copy a.log a.log.1;append a.log a2/;look;write a.log a3/;settle", "a1 a2 a3"},
		{"the ledger serves without a journal", "write a.log a1/;start;look;append a.log a2/;settle;crash;append a.log a3/;start;wait", "a1 a2 a3"},
		{"an empty file is copied", "write a.log;start;settle;write a.log.1 a1/;append a.log a2/;settle", "a1 a2"},
		{"an empty file is copied meanwhile", "write a.log;start;settle;crash;write a.log.1 a1/;append a.log a2/;start;settle", "a1 a2"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newFakeFollowNode(t, "**/*.log*", text.Config{})
				n.runScript(tc.script)
				n.expectLines(tc.want)
			})
		})
	}
}

func TestFollowedEventIsNeverSplit(t *testing.T) {
	tier.Slow(t)
	for _, pattern := range []string{"a.log", "*.log"} {
		for _, between := range []string{
			"look", "look;crash;start", "rename a.log a.log.1;write a.log", "copy a.log a.log.1;truncate a.log;look",
			"rename a.log a.log.1;write a.log;wait;wait;look;crash;start",
		} {
			synctest.Test(t, func(t *testing.T) {
				n := newFakeFollowNode(t, pattern, text.Config{Events: &text.Events{Start: "^a"}, LedgerDir: t.TempDir()})
				if strings.Contains(between, "wait") { // The tap has opened the next file by the time of the crash.
					n.cfg.Events.Wait = 5 * time.Second
				}
				n.runScript("write a.log a1/a2/x/;start;look;" + between + ";append a.log y/a3/z/;hold;settle;crash;append a.log a4/;start;settle")
				n.expectLines("a1 a2+x+y a3+z a4")
			})
		}
	}
}

func TestFollowFromEnd(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct{ before, down, want string }{
		{"write a.log a0/a", "append a.log 1/", "a1 a2"},
		{"write a.log a0/;hold", "append a.log a1/;rename a.log a.log.1;write a.log", "a1 a2"},
		{"write a.log a0/", "remove a.log;write a.log a1/", "a1 a2"},
		{"write other x/", "write a.log a1/", "a1 a2"},
	} {
		for i, pattern := range []string{"a.log", "a.log", "*.log"} {
			synctest.Test(t, func(t *testing.T) {
				n := newFakeFollowNode(t, pattern, text.Config{Block: i == 1})
				n.fromEnd = true
				n.runScript(tc.before + ";start;look;crash;" + tc.down + ";start;settle;crash")
				n.cfg.RecordMax = 100
				n.runScript("append a.log a2/;start;settle")
				n.expectLines(tc.want)
			})
		}
	}
}

func TestFollowedLinesContinueAsBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeFollowNode(t, "a.log", text.Config{})
		n.runScript("write a.log a1/;start;look;hold;append a.log a2/a3/;wait;crash")
		n.cfg.Block = true
		n.runScript("append a.log a4/;start;look")
		n.expectLines("a1 a2 a3 a4")
	})
}

func TestFollowGlobIsFairAndDropsRemovedFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeFollowNode(t, "*.log", text.Config{})
		taptest.WriteFile(t, n.dir, "a.log", strings.Repeat(strings.Repeat("a", 1023)+"\n", 500))
		n.runScript("write b.log b1/;start;wait")
		if i := slices.Index(n.lines, "b1"); i < 0 || i > lineQuotaBytes>>10 || len(n.lines) != 501 {
			t.Errorf("the quiet file has line %d of %d", i, len(n.lines))
		}
		taptest.WantLag(t, n.tap, n.ackedPosition, 0, 0, 0)
		n.runScript("append b.log b2/;write c.log c1/c")
		time.Sleep(caughtUpPeriod)
		taptest.WantLag(t, n.tap, n.ackedPosition, 6, 0, 2)
		r := n.reader.(*tailReader)
		file := r.tailSet.byPath[n.dir+"/a.log"].file
		n.runScript("wait;remove a.log;rename c.log old;age")
		if _, err := file.Stat(); !errors.Is(err, os.ErrClosed) || len(r.tailSet.owners) != 1 || len(decodeOffsetStore(n.history).entries) != 3 {
			t.Errorf("the deleted file gives %v, and the ledger has %q", err, decodeOffsetStore(n.history).entries)
		}
		n.runScript("hold;append b.log b3/;write d.log d1/;wait")
		taptest.WantLag(t, n.tap, n.ackedPosition, 6, 0, 2)
	})
}
