package longrun

import (
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// Once any process of the role has responded, the others get the full deadline instead of the short probe timeout.
func TestLineSlowProcessGetsFullDeadlineOnceRoleResponds(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	l, ctx := startLine(t, workerconfig.Config{Procs: 2, Sh: `while read x; do test "$x" = slow && sleep 3; echo "$x"; done`})
	l.Protocol.FirstResponseTimeout = time.Second
	slow, fast := workertest.NewResults(1), workertest.NewResults(1)
	var done sync.WaitGroup
	done.Go(func() { _ = l.handle(ctx, workertest.Records("slow"), slow) })
	done.Go(func() { _ = l.handle(ctx, workertest.Records("fast"), fast) })
	done.Wait()
	if got, want := slow.Summary()+fast.Summary(), `"slow""fast"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Exit code 65 means that a retry cannot help. It is trusted for a record that the process had alone. A block is
// retried line by line.
func TestLineExit65BlamesOnlyIsolatedLines(t *testing.T) {
	t.Parallel()
	l, ctx := startLine(t, workerconfig.Config{Sh: `while read x; do test "$x" = bad && exit 65; echo "$x"; done`})
	l.Protocol.SilenceTimeout = time.Minute // so that a slow program is not suspected of skipping a line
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
		rs, b := workertest.Records(tc.body), workertest.NewResults(1)
		rs[0].Attempt = tc.attempt
		if err := l.handle(ctx, rs, b); err != nil {
			t.Fatal(err)
		}
		if got := b.Summary(); got != tc.want || stream.IsPoison(b.Nacks[0]) != tc.poison {
			t.Errorf("%q at attempt %d became %s, poison %t; want %s, %t", tc.body, tc.attempt, got, stream.IsPoison(b.Nacks[0]), tc.want, tc.poison)
		}
	}
}

// If a program skips a response or prints a surplus one, all responses of that task are discarded. On the next attempt
// each line is sent alone, so only the bad one fails.
func TestLineMiscountFailsTaskAndIsolatesBadLine(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const odd = ": in mode: line it must print one line per input line"
	for _, tc := range []struct{ name, sh, why string }{
		{"leaves one out", `while read x; do test "$x" = bad || echo "$x"; done`, "sh: left 1 of its lines without a response" + odd},
		{"leaves one out and fails in the end", `while read x; do test "$x" = bad || echo "$x"; done; exit 5`, "sh: left 1 of its lines without a response" + odd},
		{"prints two for one", `while read x; do test "$x" = bad && printf 'a\nb\n' || echo "$x"; done`, "sh printed an unexpected line" + odd},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			l, ctx := startLine(t, workerconfig.Config{Sh: tc.sh})
			if err := l.handle(ctx, workertest.Records("first"), workertest.NewResults(1)); err != nil {
				t.Fatal(err)
			}
			for _, step := range []struct {
				attempt int
				want    string
			}{{1, "!~!~!~!~"}, {2, `"a"!~"b""c"`}} {
				rs := workertest.Records("a", "bad", "b", "c")
				for i := range rs {
					rs[i].Attempt = step.attempt
				}
				b := workertest.NewResults(len(rs))
				if err := l.handle(ctx, rs, b); err != nil {
					t.Fatal(err)
				}
				got := b.Summary()
				for i, err := range b.Nacks {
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

// Port err receives every stderr line, including the last, although stderr and the response use different pipes.
func TestLineEmitsAllStderrOnErrPort(t *testing.T) {
	t.Parallel()
	l, ctx := startLine(t, workerconfig.Config{Sh: `while read x; do seq 300 >&2; echo "$x"; done`})
	for range 5 {
		b := workertest.NewResults(2)
		b.Emitters[0].HasErrEdge, b.Emitters[1].HasErrEdge = true, true
		if err := l.handle(ctx, workertest.Records("a", "b"), b); err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(b.Summary(), `err"`); n != 600 {
			t.Errorf("%d lines of stderr came, want 600", n)
		}
	}
}

// A block loses only the lines that a program in mode line skips or crashes on.
func TestLineBlockLosesOnlyBadLines(t *testing.T) {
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
			l, ctx := startLine(t, workerconfig.Config{Sh: tc.sh, RecordMax: 20})
			rs := workertest.Records("a\nbad1\n\nbad2\nb")
			for rs[0].Attempt = 1; ; rs[0].Attempt++ {
				b := workertest.NewResults(1)
				if err := l.handle(ctx, rs, b); err != nil {
					t.Fatal(err)
				}
				if b.Nacks[0] != nil && rs[0].Attempt < 3 {
					continue
				}
				if got := b.Summary(); got != tc.want {
					t.Errorf("got %s, want %s", got, tc.want)
				}
				return
			}
		})
	}
}
