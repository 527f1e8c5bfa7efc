package read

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
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// tailNode plays the runner, the log and a sink that drops duplicates. It needs a synctest bubble.
type tailNode struct {
	t            *testing.T
	dir, pattern string
	cfg          text.Config
	fromEnd      bool
	parks        bool // All tails close their files between turns.
	holds        bool // Nothing is acked.
	keepsRepeats bool

	tap    stream.Tap
	reader stream.Reader
	next   int

	generation, acked int
	ledger            []byte
	at, first         stream.Position

	bodies   map[[2]int]string
	lines    []string
	repeated int
}

func newTailNode(t *testing.T, pattern string, cfg text.Config) *tailNode {
	n := &tailNode{t: t, dir: t.TempDir(), pattern: pattern, cfg: cfg, bodies: make(map[[2]int]string)}
	t.Cleanup(func() { n.do("crash") })
	return n
}

// do takes the words of rotate, and some for the node. It reads only during "look", "wait", "settle" and "age".
func (n *tailNode) do(script string) {
	pauses := map[string]time.Duration{"look": 290 * time.Millisecond, "wait": time.Second, "settle": 15 * time.Second, "age": 2 * retiredFor}
	for step := range strings.SplitSeq(script, ";") {
		switch {
		case pauses[step] > 0:
			n.read(pauses[step])
		case step == "hold":
			n.holds = true
		case step == "start" && strings.Contains(n.pattern, "*"):
			n.tap = taptest.Must(NewFollowGlobTap([]string{glob.Quote(n.dir) + "/" + n.pattern}, n.cfg, n.fromEnd))
		case step == "start":
			n.tap = taptest.Must(NewFollowFileTap(n.dir+"/"+n.pattern, n.cfg, n.fromEnd))
		case step != "crash":
			rotate(n.t, n.dir, step)
		case n.reader != nil:
			if r, ok := n.reader.(*tails); ok && r.journal != nil {
				r.journal.close()
			}
			_ = n.reader.Close()
			n.reader = nil
			n.holds = false
		}
	}
}

func (n *tailNode) open() {
	ctx, tap := n.t.Context(), n.tap
	partition := taptest.Must(tap.Partitions(ctx))[0]
	rereads, _ := tap.(stream.RereadTap)
	if rereads != nil {
		tap = rereads.Beyond(n.ledger)
	}
	var err error
	if n.at == nil && n.first != nil {
		n.reader, err = tap.(stream.Comparer).Again(ctx, partition, n.first)
	} else {
		n.reader, err = tap.Open(ctx, partition, n.at)
	}
	n.next = n.acked
	switch r, _ := n.reader.(*tails); {
	case errors.Is(err, stream.ErrReset) && rereads != nil:
		n.renew(taptest.Must(rereads.Ledger(ctx, partition, n.ledger, n.at)))
	case errors.Is(err, stream.ErrReset):
		n.renew(nil)
	case err != nil:
		n.t.Fatal(err)
	case r != nil && n.parks:
		r.set.openMax = 0
	}
}

func (n *tailNode) renew(ledger []byte) {
	n.generation++
	n.ledger = ledger
	n.acked = 0
	n.at, n.first = nil, nil
	n.open()
}

func (n *tailNode) read(d time.Duration) {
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
			n.renew(taptest.Must(n.reader.(stream.LedgerReader).Ledger(ctx, n.at, true)))
		case err != nil && !errors.Is(err, stream.ErrGone):
			n.t.Fatal(err)
		default:
			n.take(string(out.Body), bytes.Clone(at))
		}
	}
}

func (n *tailNode) take(body string, at stream.Position) {
	id := [2]int{n.generation, n.next}
	n.next++
	switch was, again := n.bodies[id]; {
	case body == "":
	case again && was != body:
		n.t.Errorf("%.50q has the ID of %.50q", body, was)
	case again && !n.keepsRepeats:
		n.repeated++
	default:
		n.bodies[id] = body
		n.lines = append(n.lines, strings.Split(body, "\n")...)
	}
	if n.first == nil {
		n.first = at
	}
	if n.holds {
		return
	}
	n.at, n.acked = at, n.next
	n.reader.Done(at, nil)
	if r, ok := n.reader.(*tails); ok {
		if ledger := r.Interim(); ledger != nil {
			n.ledger = ledger
		}
	}
}

// want compares the lines, or the messages with + for a newline. Only those with the same first letter have an order.
func (n *tailNode) want(want string) {
	n.t.Helper()
	got := strings.Fields(strings.NewReplacer(`{"message":"`, "", `"}`, "", `\n`, "+").Replace(strings.Join(n.lines, " ")))
	slices.SortStableFunc(got, func(a, b string) int { return cmp.Compare(a[0], b[0]) })
	if got := strings.Join(got, " "); got != want {
		n.t.Errorf("got %s, want %s", got, want)
	}
}

// Each change happens while the tap runs, while its records are not acked, and while it is down. The pattern may match rotated names.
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
						n := newTailNode(t, pattern, text.Config{Block: when == "down", RecordMax: 10, LedgerDir: t.TempDir()})
						n.parks = when == "unacked"
						n.do("write a.log a1/;write b.log b1/;start;wait;" + script + ";settle;crash;start;settle")
						n.want(tc.want)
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
				n := newTailNode(t, "**/*.log*", text.Config{})
				n.do(tc.script)
				n.want(tc.want)
			})
		})
	}
}

func TestFollowedEventIsNotCut(t *testing.T) {
	tier.Slow(t)
	for _, pattern := range []string{"a.log", "*.log"} {
		for _, between := range []string{
			"look", "look;crash;start", "rename a.log a.log.1;write a.log", "copy a.log a.log.1;truncate a.log;look",
			"rename a.log a.log.1;write a.log;wait;wait;look;crash;start",
		} {
			synctest.Test(t, func(t *testing.T) {
				n := newTailNode(t, pattern, text.Config{Events: &text.Events{Start: "^a"}, LedgerDir: t.TempDir()})
				if strings.Contains(between, "wait") { // The tap has opened the next file by the time of the crash.
					n.cfg.Events.Wait = 5 * time.Second
				}
				n.do("write a.log a1/a2/x/;start;look;" + between + ";append a.log y/a3/z/;hold;settle;crash;append a.log a4/;start;settle")
				n.want("a1 a2+x+y a3+z a4")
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
				n := newTailNode(t, pattern, text.Config{Block: i == 1})
				n.fromEnd = true
				n.do(tc.before + ";start;look;crash;" + tc.down + ";start;settle;crash")
				n.cfg.RecordMax = 100
				n.do("append a.log a2/;start;settle")
				n.want(tc.want)
			})
		}
	}
}

func TestFollowedLinesContinueAsBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTailNode(t, "a.log", text.Config{})
		n.do("write a.log a1/;start;look;hold;append a.log a2/a3/;wait;crash")
		n.cfg.Block = true
		n.do("append a.log a4/;start;look")
		n.want("a1 a2 a3 a4")
	})
}

func TestFollowGlobTakesTurnsAndForgets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTailNode(t, "*.log", text.Config{})
		taptest.WriteFile(t, n.dir, "a.log", strings.Repeat(strings.Repeat("a", 1023)+"\n", 500))
		n.do("write b.log b1/;start;wait")
		if i := slices.Index(n.lines, "b1"); i < 0 || i > turnLineBytes>>10 || len(n.lines) != 501 {
			t.Errorf("the quiet file has line %d of %d", i, len(n.lines))
		}
		wantLag(t, n.tap, n.at, 0, 0, 0)
		n.do("append b.log b2/;write c.log c1/c")
		time.Sleep(caughtUpFor)
		wantLag(t, n.tap, n.at, 6, 0, 2)
		r := n.reader.(*tails)
		file := r.set.byPath[n.dir+"/a.log"].in
		n.do("wait;remove a.log;rename c.log old;age")
		if _, err := file.Stat(); !errors.Is(err, os.ErrClosed) || len(r.set.held) != 1 || len(parseBook(n.ledger).entries) != 3 {
			t.Errorf("the deleted file gives %v, and the ledger has %q", err, parseBook(n.ledger).entries)
		}
		n.do("hold;append b.log b3/;write d.log d1/;wait")
		wantLag(t, n.tap, n.at, 6, 0, 2)
	})
}
