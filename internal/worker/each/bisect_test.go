package each

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// A block's bad lines are isolated on its last attempt, or immediately if the program reports bad data. The other lines
// are emitted as if the bad ones had not been there.
func TestBisectIsolatesBadLines(t *testing.T) {
	tier.Slow(t)
	const runs = `echo run >>$RUNS; `
	for _, tc := range []struct {
		name    string
		sh      string
		in      string
		attempt int
		want    string
		err     string
		runs    int // upper bound on the number of processes
	}{
		{"first attempt", "grep bad && exit 3; cat", "a\nbad\nc", 1, "", "sh: exit 3", 1},
		{"last attempt", `x=$(cat); case $x in *bad*) exit 3;; esac; echo "$x"`, "a\nbad\nc\nd\n", 3, `"a\nc\nd\n"dead2:"bad"`, "", 9},
		{"at once", `x=$(cat); case $x in *bad*) exit 65;; esac; echo "$x"`, "bad\nb\nc", 1, `"b\nc"dead1:"bad"`, "", 7},
		{"two of ten", `x=$(cat); case "$x" in *[37]*) exit 65;; esac; echo "$x"`, workertest.NumberLines(10), 1, `"1\n2\n4\n5\n6\n8\n9\n10"dead3:"3"dead7:"7"`, "", 17},
		{"alone", "exit 65", "a", 1, "", "sh: exit 65", 1},
		{"all of few", "cat >/dev/null; exit 65", "a\nb", 1, `dead1:"a"dead2:"b"`, "", 3},
		{"all of some", "cat >/dev/null; exit 4", workertest.NumberLines(9), 3, "", "sh: exit 4", 12},
		{"nothing printed for some", "grep -v 2 || exit 65", "1\n2\n3", 1, `"1\n3"`, "", 1},
		{"prints nothing", "! grep -q 2 || exit 65", "1\n2\n3", 1, `dead2:"2"`, "", 5},
		{"no final newline", `x=$(cat); case $x in *bad*) exit 65;; esac; printf %s "$x"`, "a\nbad\nc\nd", 1, `"a\nc\nd"dead2:"bad"`, "", 7},
		{"is killed", `x=$(cat); case $x in *bad*) kill -SEGV $$;; esac; echo "$x"`, "a\nbad", 3, `"a"dead2:"bad"`, "", 3},
		{"too much", "sed 's/.*/&&&&&/'", "12\n34\n56", 1, `"1212121212""3434343434""5656565656"`, "", 5},
		{"later after all", `x=$(cat); test "$x" = c && exit 75; case $x in *c*) exit 65;; esac; echo "$x"`, "a\nb\nc", 1, "", "sh: exit 75", 5},
		{"fails otherwise at the first attempt", `x=$(cat); test "$x" = c && exit 3; case $x in *c*) exit 65;; esac; echo "$x"`, "a\nb\nc", 1, "", "sh: exit 3", 5},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			log := filepath.Join(t.TempDir(), "runs")
			cfg := workerconfig.Config{Sh: strings.ReplaceAll(runs, "$RUNS", log) + tc.sh}
			if tc.name == "too much" {
				cfg.RecordMax = 12
			}
			p, ctx := newTestProgram(t, cfg)
			r := workertest.Record(tc.in)
			r.Attempt = tc.attempt
			var em workertest.Emitter
			if err := p.handle(ctx, r, &em); workertest.ErrText(err) != tc.err {
				t.Errorf("error %q, want %q", workertest.ErrText(err), tc.err)
			}
			if got := workertest.Format(&em); got != tc.want {
				t.Errorf("emitted %s, want %s", got, tc.want)
			}
			text, err := os.ReadFile(log)
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Count(string(text), "run"); got > tc.runs {
				t.Errorf("%d processes, want at most %d", got, tc.runs)
			}
			if len(p.processSlots) > 0 {
				t.Error("a slot is still taken")
			}
		})
	}
}

// Every good line is emitted, no matter how many lines fail.
func TestBisectEveryOtherLine(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: `while read x; do test $(($x % 2)) = 0 || exit 65; echo $x; done`})
	var em workertest.Emitter
	if err := p.handle(ctx, workertest.Record(workertest.NumberLines(300)), &em); err != nil {
		t.Fatal(err)
	}
	if good := strings.Count(string(em.Outs[0].Body), "\n") + 1; good != 150 || len(em.Outs) != 151 {
		t.Errorf("%d lines went on, %d are letters", good, len(em.Outs)-1)
	}
}

// After a block in which every line failed, the next block is not tried line by line. One success re-enables that.
func TestBisectGivesUpEarlyOnBrokenProgram(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "runs")
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: "echo run >>" + log + `; while read x; do test $x -gt 50 || exit 4; echo $x; done`})
	r := workertest.Record(workertest.NumberLines(50))
	r.Attempt = 3
	runs := 0
	for i, most := range []int{1 + 2*50, 1 + maxFailedChunks} {
		if got := workertest.ErrText(p.handle(ctx, r, &workertest.Emitter{})); got != "sh: exit 4" {
			t.Errorf("block %d: error %q", i, got)
		}
		said, _ := os.ReadFile(log)
		if got := strings.Count(string(said), "run") - runs; got > most {
			t.Errorf("block %d: %d processes, want at most %d", i, got, most)
		}
		runs = strings.Count(string(said), "run")
	}
	r.Body = []byte("1\n51")
	em := workertest.Emitter{}
	if err := p.handle(ctx, r, &em); err != nil || workertest.Format(&em) != `"51"dead1:"1"` || p.presumedBroken.Load() {
		t.Errorf("emitted %s, error %v; it counts as broken: %v", workertest.Format(&em), err, p.presumedBroken.Load())
	}
}

// A dead letter names its line and the reason, and keeps the record's own metadata.
func TestBisectDeadLetterNamesLineAndReason(t *testing.T) {
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: `read x; echo "no $x" >&2; test "$x" = b && exit 65; read y && exit 65; echo "$x"`, Role: "r"})
	r := workertest.Record("a\nb")
	r.Key, r.Header = []byte("k"), map[string]string{"path": "f"}
	em := workertest.Emitter{HasErrEdge: true}
	if err := p.handle(ctx, r, &em); err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprintf("%s %v %s", em.Outs[1].Port, em.Outs[1].Header, em.Outs[1].Key)
	if want := "dead map[path:f weir-attempts:1 weir-line:2 weir-reason:sh: exit 65: no b weir-role:r] k"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, want := workertest.Format(&em), `"a"dead2:"b"err"no a"err"no b"`; got != want {
		t.Errorf("emitted %s, want %s", got, want)
	}
	if len(r.Header) != 1 {
		t.Errorf("the record's own header is %v", r.Header)
	}
}

// If dead letters are not stored, the run stops with an error that names the line.
func TestBisectWithoutDeadLetterStoreFails(t *testing.T) {
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: `x=$(cat); case $x in *bad*) exit 65;; esac; echo "$x"`})
	em := workertest.Emitter{NoDeadLetterStore: true}
	err := p.handle(ctx, workertest.Record("a\nb\nbad"), &em)
	if got, want := workertest.ErrText(err), "line 3 of the record: sh: exit 65"; got != want || stream.ExitCode(err) != 65 {
		t.Errorf("error %q with code %d, want %q", got, stream.ExitCode(err), want)
	}
}

// The error reflects what the exit code means for the record.
func TestExitCodes(t *testing.T) {
	for code, want := range map[int]int{1: 0, 65: 65, 75: 75, 126: 78, 127: 78} {
		p, ctx := newTestProgram(t, workerconfig.Config{Sh: fmt.Sprintf("echo oh >&2; exit %d", code)})
		err := p.handle(ctx, workertest.Record("a"), &workertest.Emitter{})
		if got := stream.ExitCode(err); got != want {
			t.Errorf("exit %d is an error with code %d, want %d", code, got, want)
		}
		var said interface{ Stderr() string }
		if !errors.As(err, &said) || said.Stderr() != "oh" {
			t.Errorf("exit %d: %v does not have its stderr", code, err)
		}
	}
}

// A hung program is killed with all its descendants. A slow one is not.
func TestDeadlineKillsHungButNotSlowProgram(t *testing.T) {
	tier.In(t, tier.E2E)
	const hung = "run sh: it neither read nor printed a byte for 2.5s, and was killed: raise deadline if it is slow"
	large := strings.Repeat("x", 6*pipes.Size)
	for _, tc := range []struct{ name, sh, in, want, err string }{
		{"hangs", "sleep 600", "a", "", hung},
		{"hangs, ignoring SIGTERM", "trap '' TERM; sleep 600; sleep 600", "a", "", hung},
		{"stops reading", "head -c 100; sleep 600", large, "", hung},
		{"stops printing", "echo a; sleep 600", "a", "", hung},
		{"prints now and then", "for i in 1 2 3 4 5 6; do sleep 0.6; echo $i; done", "a", `"1\n2\n3\n4\n5\n6"`, ""},
		{"says now and then", "for i in 1 2 3 4 5 6; do sleep 0.6; echo $i >&2; done; echo a", "a", `"a"err"1"err"2"err"3"err"4"err"5"err"6"`, ""},
		{"reads now and then", "for i in 1 2 3 4 5 6; do sleep 0.6; head -c 900000 >/dev/null; done; cat >/dev/null; echo a", large, `"a"`, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			w := workertest.NewExitWatcher(t)
			p, ctx := newTestProgram(t, workerconfig.Config{Sh: "exec 3>" + w.Path + "; echo up >&3; " + tc.sh, Deadline: 2500 * time.Millisecond})
			em := workertest.Emitter{HasErrEdge: true}
			done := make(chan error, 1)
			go func() { done <- p.handle(ctx, workertest.Record(tc.in), &em) }() // returns at the program's deadline
			w.ReadLine(t)
			if err := <-done; workertest.ErrText(err) != tc.err {
				t.Errorf("error %q, want %q", workertest.ErrText(err), tc.err)
			}
			if got := workertest.Format(&em); got != tc.want {
				t.Errorf("emitted %s, want %s", got, tc.want)
			}
			w.AwaitExit(t)
		})
	}
}

// If one line hangs the program, the block loses only that line, and completes in time.
func TestBisectIsolatesHangingLine(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: `while read x; do test "$x" = 3 && sleep 600; echo "$x"; done`, Deadline: time.Second})
	r := workertest.Record(workertest.NumberLines(4))
	r.Attempt = 3
	em := workertest.Emitter{HasErrEdge: true}
	if err := p.handle(ctx, r, &em); err != nil {
		t.Fatal(err)
	}
	if got, want := workertest.Format(&em), `"1\n2\n4"dead3:"3"`; got != want {
		t.Errorf("emitted %s, want %s", got, want)
	}
}

// A program's stderr is emitted after its output, with the same size limit. The stderr of a failed attempt is not.
func TestStderrFollowsOutputOnErrPort(t *testing.T) {
	for _, tc := range []struct {
		sh, want string
		max      int
		lost     uint64
	}{
		{"echo a >&2; echo b; printf c >&2", `"b"err"a"err"c"`, 0, 0},
		{"echo a >&2; exit 1", ``, 0, 0},
		{"seq 5000 >&2", `err"` + strings.Join(workertest.Seq(5000), `"err"`) + `"`, 0, 0},
		{"seq 100 >&2", `err"` + strings.Join(workertest.Seq(5), `"err"`) + `"`, 10, 95},
	} {
		p, ctx := newTestProgram(t, workerconfig.Config{Sh: tc.sh, RecordMax: tc.max})
		em := workertest.Emitter{HasErrEdge: true}
		_ = p.handle(ctx, workertest.Record("a"), &em)
		if got := workertest.Format(&em); got != tc.want {
			t.Errorf("%s: emitted %.200s, want %.200s", tc.sh, got, tc.want)
		}
		if got := p.ErrLost(); got != tc.lost {
			t.Errorf("%s: %d lines are lost, want %d", tc.sh, got, tc.lost)
		}
	}
}
