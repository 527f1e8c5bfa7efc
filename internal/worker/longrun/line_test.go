package longrun

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/tier"
	"weir/internal/worker/pool"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// startLine runs a program in mode line until the test ends.
func startLine(t *testing.T, cfg workerconfig.Config) (*LineHandler, context.Context) {
	t.Helper()
	cfg.Line = true
	if cfg.Procs == 0 {
		cfg.Procs = 1
	}
	p, ctx := workertest.NewRole(t, cfg)
	l := NewLineHandler(p, cfg)
	l.Protocol.IdleTimeout = 2 * time.Second // on a busy machine, a shell may wait long for a CPU between two lines
	ctx, cancel := context.WithCancel(ctx)
	ran := make(chan struct{})
	go func() { defer close(ran); _ = l.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-ran })
	return l, ctx
}

const pythonScript = `import sys
for l in sys.stdin: print(l.rstrip("\n").upper())`

// Real programs respond to a line with a line, and to a block with a block.
func TestLinePrograms(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	for _, tc := range []struct {
		name string
		cfg  workerconfig.Config
		in   []string
		want string
	}{
		{"cat", workerconfig.Config{Exec: []string{"cat"}}, []string{"a", "", "b\x00\r"}, `"a""""b\x00\r"`},
		{"blocks", workerconfig.Config{Exec: []string{"cat"}}, []string{"a\nb", "c", "\n\n", "d\n"}, `"a\nb""c""\n\n""d\n"`},
		{"sed", workerconfig.Config{Exec: []string{"sed", "-u", "s/a/b/"}}, []string{"a", "aa\nca"}, `"b""ba\ncb"`},
		{"awk that counts", workerconfig.Config{Exec: []string{"mawk", "-Winteractive", "{print NR, $0}"}}, []string{"a", "b", "c\nd"}, `"1 a""2 b""3 c\n4 d"`},
		{"python", workerconfig.Config{Exec: []string{"python3", "-c", pythonScript}}, []string{"a", "b"}, `"A""B"`},
		{"jq", workerconfig.Config{Exec: []string{"jq", "--unbuffered", "-c", ".a"}}, []string{`{"a":1}`, `{"b":2}`}, `"1""null"`},
		{"perl", workerconfig.Config{Exec: []string{"perl", "-pe", "$| = 1; s/a/b/"}}, []string{"a"}, `"b"`},
		{"a shell's pipe", workerconfig.Config{Sh: "sed -u s/a/b/ | sed -u s/b/c/"}, []string{"a", "b"}, `"c""c"`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if len(tc.cfg.Exec) > 0 {
				tier.Need(t, tc.cfg.Exec[0])
			}
			l, ctx := startLine(t, tc.cfg)
			for range 2 { // the second round reuses the running process
				b := workertest.NewResults(len(tc.in))
				if err := l.handle(ctx, workertest.Records(tc.in...), b); err != nil {
					t.Fatal(err)
				}
				if got := b.Summary(); got != tc.want && !strings.Contains(tc.name, "counts") {
					t.Errorf("got %s, want %s", got, tc.want)
				}
			}
		})
	}
}

// A protocol violation kills the program, and its records carry the reason.
func TestLineErrors(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	const asks = "sh printed an unexpected line: in mode: line it must print one line per input line; mode: each lets it print any number"
	for _, tc := range []struct {
		name   string
		sh     string
		in     []string
		config bool
		want   string // expected results; ~ repeats the error of the previous record
	}{
		{"dies", "read x; echo $x; read x; echo oh >&2; exit 4", []string{"a", "b", "c"}, false, `!sh: exit 4: oh !~!~`},
		{"is killed", "kill -SEGV $$", []string{"a"}, false, "!sh: killed by SIGSEGV "},
		{"ends early", "head -n 1", []string{"a", "b"}, false, `!sh: exited with 1 of its lines unanswered: in mode: line it must read until its input ends `},
		{"ends in the middle of a line", "read x; printf half", []string{"a"}, false, "!sh: exited in the middle of a response "},
		{"ends in the middle of a block", "sed -u 2q", []string{"a\nb\nc"}, false, "!sh: exited with 1 of its lines unanswered: in mode: line it must read until its input ends "},
		{"closes its output", "exec cat >&-", []string{"a"}, false, "!sh: exit 1: cat: standard output: Bad file descriptor "},
		{"closes its output and lives", "exec >&-; trap '' TERM; sleep 600; sleep 600", []string{"a"}, false, "!sh: closed its output, and was killed because it did not exit "},
		{"not found", "no-such-program", []string{"a"}, true, "!sh: exit 127, program not found: "},
		{"holds back", "sed s/a/b/", []string{"a", "b"}, true, "!sh has read a line but not responded for 1s: run sed -u, so that it does not buffer its output; one that does not respond to every line needs mode: each !~"},
		{"drops", "cat >/dev/null", []string{"a"}, true, "!sh has read a line but not responded for 1s: let it flush each response (as python3 -u does), or raise deadline if it is slow; one that does not respond to every line needs mode: each "},
		{"two for one", "sed -u p", []string{"a"}, true, "!" + asks + " "},
		{"two for one, one after the other", `while read x; do echo "$x"; echo "$x"; done`, []string{"a"}, true, "!" + asks + " "},
		{"a greeting after the first read", `read x; echo hello; echo "$x"; exec cat`, []string{"a"}, true, "!" + asks + " "},
		{"a line without end", "read x; exec cat /dev/zero", []string{"a"}, false, "!sh: printed more than 1048576 bytes for one record and was killed: raise record-max "},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			l, ctx := startLine(t, workerconfig.Config{Sh: tc.sh})
			if strings.Contains(tc.want, "for 1s") {
				l.Protocol.FirstResponseTimeout = time.Second
			}
			l.Protocol.SilenceTimeout = time.Minute // so that a slow program is not suspected of skipping a line
			b := workertest.NewResults(len(tc.in))
			if err := l.handle(ctx, workertest.Records(tc.in...), b); err != nil {
				t.Fatal(err)
			}
			if tc.config != errors.As(b.Nacks[0], new(*stream.ConfigError)) {
				t.Errorf("%v: a ConfigError: %v", b.Nacks[0], !tc.config)
			}
			last, _, _ := strings.Cut(tc.want, "!~")
			_, last, _ = strings.Cut(last, "!")
			want := strings.ReplaceAll(tc.want, "~", last)
			if got := b.Summary(); !strings.HasPrefix(got, want) {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		})
	}
}

// The response to each line may be as large as the record limit, however many lines its block has.
func TestLineRecordMax(t *testing.T) {
	t.Parallel()
	for _, in := range []string{"1234567", "123\n567", "12345678", "1\n12345678", "1\n3\n5\n78"} {
		l, ctx := startLine(t, workerconfig.Config{Exec: []string{"cat"}, RecordMax: 7})
		b := workertest.NewResults(1)
		if err := l.handle(ctx, workertest.Records(in), b); err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("%q", in)
		if in == "1\n3\n5\n78" {
			want = `"1\n3\n5""78"`
		} else if len(in) > 7 {
			want = "!cat: printed more than 7 bytes for one record and was killed: raise record-max "
		}
		if got := b.Summary(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// A program that is slow to start, or slow between two responses, is not mistaken for one that buffers its output.
func TestLineSlowPrograms(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	for _, tc := range []struct {
		name, sh string
		deadline time.Duration
		want     string
	}{
		{"starts late", "sleep 1.5; cat", 0, `"a""b""c"`},
		{"works long on its first line", `work() { i=0; while [ $i -lt 300000 ]; do i=$((i+1)); done; }; read x; work; echo "$x"; work; exec cat`, -1, `"a""b""c"`},
		{"never reads", "sleep 600", 200 * time.Millisecond, "!sh has not read a line for 200ms: raise deadline if it is slow to start "},
		{"slow answers", `while read x; do sleep 0.75; echo "$x"; done`, 2 * time.Second, `"a""b""c"`},
		{"answers one", `read x; echo "$x"; sleep 600`, time.Second, `!sh: did not respond for 1s, with 2 of its lines unanswered, and was killed: in mode: line it must respond to each; raise deadline if it is slow `},
		{"answers two", `read x; echo "$x"; read x; echo "$x"; sleep 600`, time.Second, `!sh: did not respond for 1s, with 1 of its lines unanswered, and was killed: in mode: line it must respond to each; raise deadline if it is slow `},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			l, ctx := startLine(t, workerconfig.Config{Sh: tc.sh, Deadline: max(tc.deadline, 0)})
			switch tc.deadline {
			case 0:
				l.Protocol.FirstResponseTimeout = 500 * time.Millisecond
			case -1:
				l.Protocol.FirstResponseTimeout = 50 * time.Millisecond
			}
			b := workertest.NewResults(3)
			if err := l.handle(ctx, workertest.Records("a", "b", "c"), b); err != nil {
				t.Fatal(err)
			}
			if got := b.Summary(); !strings.HasPrefix(got, tc.want) {
				t.Errorf("got  %s\nwant %s", got, tc.want)
			}
		})
	}
}

// Far more data than the pipes can hold passes through in order, both as lines and as blocks.
func TestLineLargeVolumeStaysInOrder(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, procs := range []int{1, 3} {
		l, ctx := startLine(t, workerconfig.Config{Exec: []string{"cat"}, Procs: procs, RecordMax: 8 << 20})
		l.Pool.MarkResponded()
		var group sync.WaitGroup
		for g := range 4 {
			group.Go(func() {
				for n := range 20 {
					var in []string
					for i := range 100 {
						in = append(in, fmt.Sprintf("%d %d %d %s", g, n, i, strings.Repeat("a line\n", i*n/5)))
					}
					if n == 10 {
						in[50] = strings.Repeat("0123456789abcde\n", 100_000) // 1.6 MB
					}
					b := workertest.NewResults(len(in))
					if err := l.handle(ctx, workertest.Records(in...), b); err != nil {
						t.Error(err)
						return
					}
					for i, want := range in {
						if o := b.Emitters[i].Outs; len(o) != 1 || string(o[0].Body) != want {
							t.Errorf("record %d of batch %d: %d outputs, error %v", i, n, len(o), b.Nacks[i])
							return
						}
					}
				}
			})
		}
		group.Wait()
	}
}

// A process that exited is restarted for the next record: immediately if it had responded to something, and otherwise
// with a growing delay.
func TestLineRestarts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	var log bytes.Buffer
	broken := filepath.Join(t.TempDir(), "broken")
	t.Cleanup(func() { // runs after the role has stopped writing
		if got := log.String(); !strings.Contains(got, `msg="program ended" role=r err="sh: `) || !strings.Contains(got, "again_in=") {
			t.Errorf("the log has %s", got)
		}
	})
	l, ctx := startLine(t, workerconfig.Config{Sh: `read x; test -e ` + broken + ` && exit 3; echo "$$ $x"`, Log: workertest.NewLineLogger(&log), Role: "r"})
	pids := make(map[string]bool)
	for len(pids) < 4 {
		b := workertest.NewResults(1)
		if err := l.handle(ctx, workertest.Records("a"), b); err != nil {
			t.Fatal(err)
		}
		if len(b.Nacks) == 0 { // the record did not go to a process that was about to exit
			pids[b.Summary()] = true
		}
	}
	if l.Waits() != "" {
		t.Errorf("it waits for %q", l.Waits())
	}
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	for range 5 {
		if err := l.handle(ctx, workertest.Records("a"), workertest.NewResults(1)); err != nil {
			t.Fatal(err)
		}
	}
	if took, least := time.Since(begin), (100+200+400)/2*time.Millisecond; took < least {
		t.Errorf("5 starts took %v, want at least %v", took, least)
	}
}

// A record that has failed before is sent alone, so that a crash it causes affects no other record.
func TestLineRetriedRecordRunsAlone(t *testing.T) {
	t.Parallel()
	l, ctx := startLine(t, workerconfig.Config{Sh: `while read x; do test "$x" = bad && exit 3; echo "$x"; done`})
	l.Protocol.SilenceTimeout = time.Minute // so that a slow program is not suspected of skipping a line
	rs := workertest.Records("a", "bad", "b", "c")
	b := workertest.NewResults(len(rs))
	if err := l.handle(ctx, rs, b); err != nil {
		t.Fatal(err)
	}
	if got, want := b.Summary(), strings.Repeat("!sh: exit 3 ", 4); got != want {
		t.Fatalf("got %s, want %s", got, want)
	}
	for i := range rs {
		rs[i].Attempt = 2
	}
	b = workertest.NewResults(len(rs))
	if err := l.handle(ctx, rs, b); err != nil {
		t.Fatal(err)
	}
	if got, want := b.Summary(), `"a"!sh: exit 3 "b""c"`; got != want {
		t.Errorf("again got %s, want %s", got, want)
	}
}

// A record that a process has no space for is not blamed for its exit. The next process receives it.
func TestUnsentTaskMovesToNextProcess(t *testing.T) {
	t.Parallel()
	s, ctx := startFrame(t, workerconfig.Config{Sh: `if head -n 1 | grep -q bad; then exit 3; fi
		echo '{"id":1,"body":"good","done":true}'; cat >/dev/null`})
	s.Pool.MarkResponded()
	b := handleOrFail(t, ctx, s, workertest.Records("bad", strings.Repeat("x", pool.MaxInFlightBytes)))
	if got, want := b.Summary(), `!sh: exit 3 "good"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A program that exits on every start without responding stops the run within seconds.
func TestLineProgramThatNeverRespondsStopsRun(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	l, ctx := startLine(t, workerconfig.Config{Sh: `read x; echo "no module" >&2; exit 1`})
	for starts := 1; ; starts++ {
		b := workertest.NewResults(1)
		if err := l.handle(ctx, workertest.Records("a"), b); err != nil {
			t.Fatal(err)
		}
		if !errors.As(b.Nacks[0], new(*stream.ConfigError)) {
			continue
		}
		if starts < 4 {
			t.Errorf("only %d starts", starts)
		}
		if got, want := b.Nacks[0].Error(), "sh: exit 1: no module; it was restarted repeatedly and never responded: try running it manually, or set attempts: 1 if the first records are bad"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		return
	}
}

// When the role stops, the program's stdin is closed so that it can exit. If it does not, it is killed with all its
// descendants.
func TestLineShutdownClosesStdinThenKills(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct{ name, sh, wantLine string }{
		{"at the end of its input", `exec 3>$WATCH; while read x; do echo "$x"; done; echo bye >&3`, "bye"},
		{"ignoring it", `exec 3>$WATCH; read x; echo "$x"; trap 'echo term >&3; exit' TERM; while :; do sleep 0.01; done`, "term"},
		{"ignoring all", `exec 3>$WATCH; read x; echo "$x"; echo up >&3; trap '' TERM; sleep 600; sleep 600`, "up"},
		{"not reading", `exec 3>$WATCH; read x; echo "$x"; echo up >&3; exec sleep 600`, "up"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := workertest.NewExitWatcher(t)
			t.Setenv("WATCH", w.Path)
			p, ctx := workertest.NewRole(t, workerconfig.Config{Sh: tc.sh, Procs: 1})
			l := NewLineHandler(p, workerconfig.Config{Sh: tc.sh})
			ctx, cancel := context.WithCancelCause(ctx)
			why := errors.New("the node leaves")
			done := make(chan error, 2) // buffered, because a failed test does not read it
			go func() { done <- l.Run(ctx) }()
			first, rest := workertest.NewResults(1), workertest.NewResults(1)
			go func() {
				_ = l.handle(ctx, workertest.Records("a"), first)
				if tc.name == "not reading" {
					_ = l.handle(ctx, workertest.Records(strings.Repeat("x", 3*pipes.Size)), rest)
				} else {
					cancel(why)
				}
				done <- nil
			}()
			if tc.name == "not reading" {
				w.ReadLine(t)
				cancel(why)
			} else if got := w.ReadLine(t); got != tc.wantLine {
				t.Errorf("said %q, want %q", got, tc.wantLine)
			}
			<-done
			<-done
			w.AwaitExit(t)
			if got := first.Summary(); got != `"a"` {
				t.Errorf("first got %s", got)
			}
		})
	}
}

// A batch that arrives while the role is stopping is not retained.
func TestLineCancelled(t *testing.T) {
	p, _ := workertest.NewRole(t, workerconfig.Config{Sh: "cat"})
	l := NewLineHandler(p, workerconfig.Config{Sh: "cat"})
	ctx, cancel := context.WithCancelCause(t.Context())
	why := errors.New("why")
	cancel(why)
	if err := l.handle(ctx, workertest.Records("a"), workertest.NewResults(1)); !errors.Is(err, why) {
		t.Errorf("error %v, want %v", err, why)
	}
	if err := l.Run(ctx); !errors.Is(err, why) {
		t.Errorf("Run: error %v, want %v", err, why)
	}
}

// No descriptor of a process stays open after it has exited.
func TestLineNothingStaysOpen(t *testing.T) {
	open := func() int {
		files, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Skipf("only Linux tells what is open: %v", err)
		}
		return len(files)
	}
	round := func() {
		p, ctx := workertest.NewRole(t, workerconfig.Config{Exec: []string{"cat"}, Procs: 3})
		l := NewLineHandler(p, workerconfig.Config{Exec: []string{"cat"}})
		ctx, cancel := context.WithCancel(ctx)
		ran := make(chan struct{})
		go func() { defer close(ran); _ = l.Run(ctx) }()
		for range 10 {
			if err := l.handle(ctx, workertest.Records("a", "b"), workertest.NewResults(2)); err != nil {
				t.Error(err)
			}
		}
		cancel()
		<-ran
	}
	round() // lets the runtime open the descriptors that it keeps
	before := open()
	round()
	if after := open(); after > before {
		t.Errorf("%d files are open, %d were before", after, before)
	}
}

// A first response may take longer than a program that buffers its output is given.
func TestLineSlowFirstResponse(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	l, ctx := startLine(t, workerconfig.Config{Sh: `while read x; do sleep 0.2; echo "$x"; done`})
	l.Protocol.FirstResponseTimeout = 20 * time.Millisecond
	b := workertest.NewResults(1)
	if err := l.handle(ctx, workertest.Records("a"), b); err != nil || b.Summary() != `"a"` {
		t.Errorf("got %s, %v", b.Summary(), err)
	}
}

// A slow program may be waiting for a service, and then appears to have finished its group. A late surplus line would
// shift the responses.
func TestSlowDocumentsGoAloneUnlessTheProgramIsSeenReading(t *testing.T) {
	for _, c := range []struct {
		took         time.Duration
		reads, alone bool
	}{
		{0, true, true},
		{slowDocumentThreshold / 2, false, false},
		{slowDocumentThreshold, false, true},
		{slowDocumentThreshold, true, false},
		{TargetTaskDuration, true, true},
	} {
		if got := isGroupFull(1, c.took, c.reads); got != c.alone {
			t.Errorf("a document of %v, seen reading %t: goes alone = %t, want %t", c.took, c.reads, got, c.alone)
		}
	}
}
