package worker

import (
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/stream"
)

// A process that another one of the role overtakes with the first answer has the whole deadline.
func TestLineOvertaken(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	l, ctx := startLine(t, Config{Procs: 2, Sh: `while read x; do test "$x" = slow && sleep 3; echo "$x"; done`})
	l.probe = time.Second
	slow, fast := newFakeBatch(1), newFakeBatch(1)
	var done sync.WaitGroup
	done.Go(func() { _ = l.handle(ctx, batchOf("slow"), slow) })
	done.Go(func() { _ = l.handle(ctx, batchOf("fast"), fast) })
	done.Wait()
	if got, want := slow.fates()+fast.fates(), `"slow""fast"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Exit 65 says that no attempt can help. It is believed of a record that the process had alone, and of a block line by line.
func TestLineBadData(t *testing.T) {
	t.Parallel()
	l, ctx := startLine(t, Config{Sh: `while read x; do test "$x" = bad && exit 65; echo "$x"; done`})
	l.doubt.Store(int64(time.Minute)) // a program that is only late has left out no line
	for _, tc := range []struct {
		body    string
		attempt int
		poison  bool
		want    string
	}{
		{"first", 1, false, `"first"`},
		{"bad", 1, true, "!sh: exit 65 "},
		{"a\nbad\nb", 1, false, "!sh: exit 65 "},
		{"a\nbad\nb", 2, false, `"a\nb"dead2:"bad"`},
	} {
		rs, b := batchOf(tc.body), newFakeBatch(1)
		rs[0].Attempt = tc.attempt
		if err := l.handle(ctx, rs, b); err != nil {
			t.Fatal(err)
		}
		if got := b.fates(); got != tc.want || stream.IsPoison(b.nacks[0]) != tc.poison {
			t.Errorf("%q at attempt %d became %s, poison %t; want %s, %t", tc.body, tc.attempt, got, stream.IsPoison(b.nacks[0]), tc.want, tc.poison)
		}
	}
}

// A program that leaves a line out, or prints one too many, is believed nothing of what it said with it. The line that
// it did so for is alone the next time, and the others are answered.
func TestLineShifted(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const odd = ": in mode: line it must answer each line with one"
	for _, tc := range []struct{ name, sh, why string }{
		{"leaves one out", `while read x; do test "$x" = bad || echo "$x"; done`, "sh: left 1 of its lines without an answer" + odd},
		{"leaves one out and fails in the end", `while read x; do test "$x" = bad || echo "$x"; done; exit 5`, "sh: left 1 of its lines without an answer" + odd},
		{"prints two for one", `while read x; do test "$x" = bad && printf 'a\nb\n' || echo "$x"; done`, "sh printed a line that nobody asked for" + odd},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			l, ctx := startLine(t, Config{Sh: tc.sh})
			if err := l.handle(ctx, batchOf("first"), newFakeBatch(1)); err != nil {
				t.Fatal(err)
			}
			for _, step := range []struct {
				attempt int
				want    string
			}{{1, "!~!~!~!~"}, {2, `"a"!~"b""c"`}} {
				rs := batchOf("a", "bad", "b", "c")
				for i := range rs {
					rs[i].Attempt = step.attempt
				}
				b := newFakeBatch(len(rs))
				if err := l.handle(ctx, rs, b); err != nil {
					t.Fatal(err)
				}
				got := b.fates()
				for i, err := range b.nacks {
					if !strings.HasPrefix(err.Error(), tc.why) {
						t.Errorf("record %d: %v", i, err)
					}
					got = strings.Replace(got, "!"+err.Error()+" ", "!~", 1)
				}
				if got != step.want {
					t.Errorf("attempt %d: got %s, want %s", step.attempt, got, step.want)
				}
			}
		})
	}
}

// Port err has each line of stderr, also the last, which comes by another pipe than the answer to it.
func TestLineErrPort(t *testing.T) {
	t.Parallel()
	l, ctx := startLine(t, Config{Sh: `while read x; do seq 300 >&2; echo "$x"; done`})
	for range 5 {
		b := newFakeBatch(2)
		b.emitters[0].errs, b.emitters[1].errs = true, true
		if err := l.handle(ctx, batchOf("a", "b"), b); err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(b.fates(), `err"`); n != 600 {
			t.Errorf("%d lines of stderr came, want 600", n)
		}
	}
}

// A block loses only the lines that a program of mode: line does not answer, or ends for.
func TestLineBlocks(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, tc := range []struct{ name, sh, want string }{
		{"leaves lines out", `while read x; do case $x in bad*) ;; *) echo "$x";; esac; done`, `"a\n\nb"dead2:"bad1"dead4:"bad2"`},
		{"ends", `while read x; do case $x in bad*) exit 3;; *) echo "$x";; esac; done`, `"a\n\nb"dead2:"bad1"dead4:"bad2"`},
		{"is right", "cat", `"a\nbad1\n\nbad2\nb"`},
		{"prints too much for one record", "sed -u s/bad/goodgoodgood/", `"a\ngoodgoodgood1\n""goodgoodgood2\nb"`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			l, ctx := startLine(t, Config{Sh: tc.sh, RecordMax: 20})
			rs := batchOf("a\nbad1\n\nbad2\nb")
			for rs[0].Attempt = 1; ; rs[0].Attempt++ {
				b := newFakeBatch(1)
				if err := l.handle(ctx, rs, b); err != nil {
					t.Fatal(err)
				}
				if b.nacks[0] != nil && rs[0].Attempt < 3 {
					continue
				}
				if got := b.fates(); got != tc.want {
					t.Errorf("got %s, want %s", got, tc.want)
				}
				return
			}
		})
	}
}
