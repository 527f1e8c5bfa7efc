package longrun

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// startFrame runs a program in mode frame until the test ends.
func startFrame(t *testing.T, cfg workerconfig.Config) (*FrameHandler, context.Context) {
	t.Helper()
	cfg.Frame = true
	if cfg.Procs == 0 {
		cfg.Procs = 1
	}
	p, ctx := workertest.NewRole(t, cfg)
	s := NewFrameHandler(p, cfg)
	ctx, cancel := context.WithCancel(ctx)
	ran := make(chan struct{})
	go func() { defer close(ran); _ = s.Run(ctx) }() // stopped by cancel
	t.Cleanup(func() { cancel(); <-ran })
	return s, ctx
}

// The helper programs in docs/reference/programs.md behave as documented.
func TestFrameExamples(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Setenv("PYTHONDONTWRITEBYTECODE", "1")
	for _, tc := range []struct {
		program, needs, in, want string
	}{
		{"upper.py", "python3", "a\nhé \"<\"\nthis line has more than twenty letters\n\x00", `"A""HÉ \"<\"""THIS LINE HAS MORE THAN TWENTY LETTERS"big"THIS LINE HAS MORE THAN TWENTY LETTERS""\x00"`},
		{"upper.py", "python3", "\nb", `!upper.py: ValueError('an empty line') "B"`},
		{"length.mjs", "node", "a\nhé\n", `"1 a""2 hé""0 "`},
		{"words.sh", "jq", "one two\n3, 4\nfive", `"one""two"!words.sh: no words in it "five"`},
	} {
		t.Run(tc.program, func(t *testing.T) {
			tier.Need(t, tc.needs)
			path, err := filepath.Abs("../../../examples/frame/" + tc.program)
			if err != nil {
				t.Fatal(err)
			}
			s, ctx := startFrame(t, workerconfig.Config{Exec: []string{path}})
			in := strings.Split(tc.in, "\n")
			for range 2 { // the second round reuses the running process
				b := workertest.NewResults(len(in))
				if err := s.HandleRecords(ctx, workertest.Records(in...), b); err != nil {
					t.Fatal(err)
				}
				if got := b.Summary(); got != tc.want {
					t.Errorf("got  %s\nwant %s", got, tc.want)
				}
				for _, err := range b.Nacks {
					if stream.ExitCode(err) != 65 {
						t.Errorf("%v is not poison", err)
					}
				}
			}
		})
	}
}

// The test covers the request that a program reads, and every field of a response.
func TestFrameEnvelope(t *testing.T) {
	s, ctx := startFrame(t, workerconfig.Config{Sh: `read -r line; printf '{"id":1,"body64":"%s"}\n{"id":1,"done":true}\n' $(printf %s "$line" | base64 | tr -d '\n'); ` +
		`read -r line; printf '{"id":2,"body64":"%s"}\n' $(printf %s "$line" | base64 | tr -d '\n'); ` +
		`echo '{"id":2,"body":"","key":"k2","header":{"h":"2"},"port":"p"}'; echo '{"id":2}'; echo '{"id":2,"body":"x","done":true}'; cat >/dev/null`})
	rs := workertest.Records("a\n\"b\u2028<", "\xff\x00")
	rs[1].Attempt, rs[1].Key, rs[1].Header = 2, []byte("k"), map[string]string{"h": "1", "path": "\xff"}
	b := workertest.NewResults(2)
	if err := s.HandleRecords(ctx, rs, b); err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	for i := range b.Emitters {
		for _, o := range b.Emitters[i].Outs {
			fmt.Fprintf(&got, "%s %s %s %v\n", o.Body, o.Key, o.Port, o.Header)
		}
	}
	want := `{"id":1,"attempt":1,"body":"a\n\"b\u2028<"}   map[]
{"id":2,"attempt":2,"body64":"/wA=","key":"k","header":{"h":"1"},"header64":{"path":"/w=="}} k  map[h:1 path:\xff]
 k2 p map[h:2]
x k  map[h:1 path:\xff]
`
	if got := strings.ReplaceAll(got.String(), "\xff", `\xff`); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// A program that merges receives parts instead of a body.
func TestFrameParts(t *testing.T) {
	s, ctx := startFrame(t, workerconfig.Config{Sh: `read -r line; printf '{"id":1,"body64":"%s","done":true}\n' $(printf %s "$line" | base64 | tr -d '\n'); cat >/dev/null`})
	part := func(role, body string) stream.Record {
		return stream.Record{From: role, Out: stream.Out{Body: []byte(body)}}
	}
	b := workertest.NewResults(1)
	if err := s.HandleRecords(ctx, []stream.Record{{Attempt: 1, Parts: []stream.Record{part("a", "x"), part("b", "\xff")}}}, b); err != nil {
		t.Fatal(err)
	}
	const want = `{"id":1,"attempt":1,"parts":[{"role":"a","body":"x"},{"role":"b","body64":"/w=="}]}`
	if outs := b.Emitters[0].Outs; len(outs) != 1 || string(outs[0].Body) != want {
		t.Errorf("got %q, want %s", outs, want)
	}
}

// An error response fails only its own record, with the error class that the program chose.
func TestFrameFailures(t *testing.T) {
	s, ctx := startFrame(t, workerconfig.Config{Sh: workertest.FrameScript(`case $line in
		*plain*) echo "{\"id\":$id,\"error\":\"oh\"}";;
		*retry*) echo "{\"id\":$id,\"error\":\"oh\",\"retry\":true}";;
		*poison*) echo "{\"id\":$id,\"error\":\"oh\",\"poison\":true}";;
		*) echo "{\"id\":$id,\"done\":true}";; esac`)})
	b := workertest.NewResults(4)
	if err := s.HandleRecords(ctx, workertest.Records("plain", "retry", "none", "poison"), b); err != nil {
		t.Fatal(err)
	}
	for i, want := range map[int]int{0: 0, 1: 75, 3: 65} {
		if err := b.Nacks[i]; workertest.ErrText(err) != "sh: oh" || stream.ExitCode(err) != want {
			t.Errorf("record %d: error %v with code %d, want %d", i, err, stream.ExitCode(err), want)
		}
	}
	if b.Nacks[2] != nil {
		t.Errorf("record 2: error %v", b.Nacks[2])
	}
}

// timeoutResult is the result of the one record that a program with a deadline of 2 s leaves unanswered.
const timeoutResult = `!sh: made no progress on its oldest record for 2s, with 1 unanswered, and was killed: raise deadline if it is slow `

// An invalid response kills the process, and its records carry the reason. Before the first valid response, it is a
// configuration error.
func TestFrameErrors(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	const ok = `read -r line; echo '{"id":1,"done":true}'; read -r line; `
	no := func(why, text string) string {
		return `!sh printed a line that is not a valid response in mode: frame, and was killed: ` + why + ": " + fmt.Sprintf("%q", text) + " "
	}
	for _, tc := range []struct {
		name   string
		sh     string
		config bool
		want   string // expected results; ~ means that the second record has the same as the first
	}{
		{"not JSON", ok + "echo hello; sleep 600", false, no("invalid character 'h' looking for beginning of value", "hello")},
		{"blank lines and a mark are skipped", ok + `printf '\r\n\357\273\277\nhello\n'; sleep 600`, false, no("invalid character 'h' looking for beginning of value", "hello")},
		{"text for the first record", "read -r line; echo hello; sleep 600", true, no("invalid character 'h' looking for beginning of value", "hello") + "~"},
		{"an echo", "cat", true, no(`unknown field "attempt"`, `{"id":1,"attempt":1,"body":"a"}`) + "~"},
		{"an unknown id", ok + `echo '{"id":7,"done":true}'; sleep 600`, false, no("no record with id 7 waits for a response", `{"id":7,"done":true}`)},
		{"an id again", ok + `echo '{"id":1,"done":true}'; sleep 600`, false, no("no record with id 1 waits for a response", `{"id":1,"done":true}`)},
		{"no id", ok + `echo '{"done":true}'; sleep 600`, false, no("no record with id 0 waits for a response", `{"done":true}`)},
		{"an unknown key", ok + `echo '{"id":2,"boby":"x"}'; sleep 600`, false, no(`unknown field "boby"`, `{"id":2,"boby":"x"}`)},
		{"two values", ok + `echo '{"id":2}{"id":2}'; sleep 600`, false, no("there is more than one value in the line", `{"id":2}{"id":2}`)},
		{"both bodies", ok + `echo '{"id":2,"body":"","body64":""}'; sleep 600`, false, no("it has body and body64", `{"id":2,"body":"","body64":""}`)},
		{"a port without a body", ok + `echo '{"id":2,"port":"p"}'; sleep 600`, false, no("it has a key, header or port and no body", `{"id":2,"port":"p"}`)},
		{"poison without an error", ok + `echo '{"id":2,"poison":true}'; sleep 600`, false, no("it has retry or poison and no error", `{"id":2,"poison":true}`)},
		{"both kinds", ok + `echo '{"id":2,"error":"","poison":true,"retry":true}'; sleep 600`, false, no("it has retry and poison", `{"id":2,"error":"","poison":true,"retry":true}`)},
		{"NULs", ok + `printf '\000\n'; sleep 600`, false, no(`invalid character '\x00' looking for beginning of value`, "\x00")},
		{"not UTF-8", ok + `printf '{"id":2,"body":"\377"}\n'; sleep 600`, false, no("it is not UTF-8: other bytes go into body64", "{\"id\":2,\"body\":\"\xff\"}")},
		{"a line without end", ok + "tr '\\0' x </dev/zero", false, no("it is longer than 3211267 bytes", strings.Repeat("x", 80))},
		{"dies", ok + "echo oh >&2; exit 4", false, "!sh: exit 4: oh "},
		{"asks for later", ok + "exit 75", false, "!sh: exit 75 "},
		{"is killed", ok + "kill -SEGV $$", false, "!sh: killed by SIGSEGV "},
		{"ends early", ok, false, "!sh: exited with 1 of its records unanswered: in mode: frame it must read until its input ends "},
		{"closes its output", ok + "exec >&-; trap '' TERM; sleep 600; sleep 600", false, "!sh: closed its output, and was killed because it did not exit "},
		{"closes its input", ok + "exec <&-; sleep 600", false, timeoutResult},
		{"hangs, ignoring SIGTERM", ok + "trap '' TERM; sleep 600; sleep 600", false, timeoutResult},
		{"leaves a daemon", ok + "sleep 600 & exit 3", false, "!sh: exit 3 "},
		{"not found", "no-such-program", true, "!sh: exit 127, program not found: /bin/sh: 1: no-such-program: not found ~"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			w := workertest.NewExitWatcher(t)
			cfg := workerconfig.Config{Sh: "exec 3>" + w.Path + "; echo up >&3; " + tc.sh}
			if tc.want == timeoutResult { // in the other cases, a deadline as short as the grace period would race with it
				cfg.Deadline = 2 * time.Second
			}
			s, ctx := startFrame(t, cfg)
			b := workertest.NewResults(2)
			done := make(chan error, 1)
			go func() { done <- s.HandleRecords(ctx, workertest.Records("a", "b"), b) }() // returns when the program exits
			w.ReadLine(t)
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			w.AwaitExit(t)
			if tc.config != errors.As(b.Nacks[1], new(*stream.ConfigError)) {
				t.Errorf("%v: a ConfigError: %v", b.Nacks[1], !tc.config)
			}
			want, both := strings.CutSuffix(tc.want, "~")
			if both {
				want += want
			}
			if got := b.Summary(); got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
			if !tc.config {
				return
			}
			b = workertest.NewResults(1) // must not wait for a process that will never start
			if err := s.HandleRecords(ctx, workertest.Records("c"), b); err != nil || !errors.As(b.Nacks[0], new(*stream.ConfigError)) {
				t.Errorf("the next one: %v, %v", err, b.Nacks[0])
			}
		})
	}
}

// Records may be answered in any order, and waiting ones do not block others. A record without any response for the
// deadline kills the process, regardless of the others.
func TestFrameResponsesInAnyOrder(t *testing.T) {
	t.Parallel()
	s, ctx := startFrame(t, workerconfig.Config{Sh: `read a; read b; read c; echo '{"id":3,"body":"c","done":true}'; echo '{"id":1,"body":"a"}'; ` +
		`echo '{"id":2,"done":true}'; echo '{"id":1,"done":true}'; cat >/dev/null`})
	b := workertest.NewResults(3)
	if err := s.HandleRecords(ctx, workertest.Records("a", "b", "c"), b); err != nil {
		t.Fatal(err)
	}
	if got := b.Summary(); got != `"a""c"` {
		t.Errorf("got %s", got)
	}
}

// The deadline applies to the oldest unanswered record.
func TestFrameDeadline(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	for _, tc := range []struct{ name, sh, want string }{
		{"one after the other", workertest.FrameScript(`sleep 0.8; echo "{\"id\":$id,\"body\":\"$id\",\"done\":true}"`), `"1""2""3"`},
		{"slow, with signs", workertest.FrameScript(`sleep 0.7; echo "{\"id\":$id}"; sleep 0.7; echo "{\"id\":$id}"; sleep 0.7; echo "{\"id\":$id,\"done\":true}"`), ``},
		{"answers all but one", `read -r a; ` + workertest.FrameScript(`sleep 0.4; echo "{\"id\":$id,\"body\":\"$id\",\"done\":true}"`) + `; sleep 600`, timeoutResult + `"2""3"`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s, ctx := startFrame(t, workerconfig.Config{Sh: tc.sh, Deadline: 2 * time.Second})
			b := workertest.NewResults(3)
			if err := s.HandleRecords(ctx, workertest.Records("a", "b", "c"), b); err != nil {
				t.Fatal(err)
			}
			if got := b.Summary(); got != tc.want {
				t.Errorf("got  %s\nwant %s", got, tc.want)
			}
		})
	}
}

// A program that skips one record is detected, even though it keeps responding to others.
func TestFrameDetectsSkippedRecord(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s, ctx := startFrame(t, workerconfig.Config{Sh: `read -r a; ` + workertest.FrameScript(`sleep 0.3; echo "{\"id\":$id,\"done\":true}"`), Deadline: 2 * time.Second})
	b := workertest.NewResults(20)
	if err := s.HandleRecords(ctx, workertest.Records(workertest.Seq(20)...), b); err != nil {
		t.Fatal(err)
	}
	if n := len(b.Nacks); n < 2 || n == 20 || b.Nacks[0] == nil {
		t.Errorf("%d of 20 failed, want some, the first of them", n)
	}
}

// backpressuredBatch is a batch whose outputs must wait for credit.
type backpressuredBatch struct {
	*workertest.Results
	creditDelay time.Duration
}

type backpressuredEmitter struct {
	stream.Emitter
	creditDelay time.Duration
}

func (b backpressuredBatch) To(i int) stream.Emitter {
	return backpressuredEmitter{b.Results.To(i), b.creditDelay}
}

func (e backpressuredEmitter) Emit(ctx context.Context, o stream.Out) error {
	select {
	case <-time.After(e.creditDelay):
		return e.Emitter.Emit(ctx, o)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// A program is not blamed while its outputs are blocked by backpressure, however long that lasts.
func TestDeadlinePausesWhileWaitingForCredit(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	for name, start := range map[string]func() (*Handler, context.Context){
		"line": func() (*Handler, context.Context) {
			l, ctx := startLine(t, workerconfig.Config{Exec: []string{"cat"}, Deadline: time.Second})
			l.Pool.MarkResponded()
			return l.Handler, ctx
		},
		"frame": func() (*Handler, context.Context) {
			f, ctx := startFrame(t, workerconfig.Config{Sh: workertest.FrameScript(`echo "{\"id\":$id,\"body\":\"$id\",\"done\":true}"`), Deadline: time.Second})
			return f.Handler, ctx
		},
	} {
		s, ctx := start()
		b := backpressuredBatch{workertest.NewResults(3), 1700 * time.Millisecond}
		if err := s.HandleRecords(ctx, workertest.Records("1", "2", "3"), b); err != nil {
			t.Fatal(err)
		}
		if got := b.Summary(); got != `"1""2""3"` {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

// All records in flight fail when a process dies. On the next attempt each is sent alone, so only the bad one fails.
func TestFrameRetriesSuspectsAlone(t *testing.T) {
	t.Parallel()
	// On the first attempt the program reads one more record before it dies, so that it certainly holds two.
	s, ctx := startFrame(t, workerconfig.Config{Sh: workertest.FrameScript(`case $line in *'"attempt":2'*bad*) exit 3;; *bad*) read -r line; exit 3;; esac
		echo "{\"id\":$id,\"body\":\"$id\",\"done\":true}"`)})
	rs := workertest.Records("a", "bad", "b", "c")
	b := workertest.NewResults(len(rs))
	if err := s.HandleRecords(ctx, rs, b); err != nil {
		t.Fatal(err)
	}
	if got := b.Summary(); !strings.HasPrefix(got, `"1"!sh: exit 3 `) || len(b.Nacks) < 2 {
		t.Fatalf("got %s", got)
	}
	for i := range rs {
		rs[i].Attempt = 2
	}
	b = workertest.NewResults(len(rs))
	if err := s.HandleRecords(ctx, rs, b); err != nil {
		t.Fatal(err)
	}
	if len(b.Nacks) != 1 || b.Nacks[1] == nil {
		t.Errorf("again got %s", b.Summary())
	}
}

// Many records, including large ones, pass through several processes concurrently.
func TestFrameManyRecordsAcrossProcesses(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	tier.Need(t, "python3")
	const echo = `import sys, json
for l in sys.stdin:
	r = json.loads(l)
	print(json.dumps({"id": r["id"], "body": r["body"], "done": True}), flush=True)`
	s, ctx := startFrame(t, workerconfig.Config{Exec: []string{"python3", "-c", echo}, Procs: 3})
	var group sync.WaitGroup
	for g := range 4 {
		group.Go(func() {
			for n := range 3 {
				var in []string
				for i := range 60 {
					in = append(in, fmt.Sprintf("%d %d %d %s", g, n, i, strings.Repeat("é\n", 10*n*i)))
				}
				if g == 0 && n == 1 {
					in[50] = strings.Repeat("é", stream.RecordBytesMax/2)
				}
				b := workertest.NewResults(len(in))
				if err := s.HandleRecords(ctx, workertest.Records(in...), b); err != nil {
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

// The stderr of a long-running program is attributed to its oldest unanswered record.
func TestPoolStderrGoesWithOldestRecord(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	frame, fctx := startFrame(t, workerconfig.Config{Sh: workertest.FrameScript(`echo "on $id" >&2; sleep 0.3; echo "{\"id\":$id,\"body\":\"$id\",\"done\":true}"`)})
	line, lctx := startLine(t, workerconfig.Config{Sh: `while read x; do echo "on $x" >&2; sleep 0.3; echo "$x"; done`})
	for name, do := range map[string]func(b *workertest.Results) error{
		"frame": func(b *workertest.Results) error { return frame.HandleRecords(fctx, workertest.Records("1", "2"), b) },
		"line":  func(b *workertest.Results) error { return line.handle(lctx, workertest.Records("1", "2"), b) },
	} {
		b := workertest.NewResults(2)
		b.Emitters[0].HasErrEdge, b.Emitters[1].HasErrEdge = true, true
		if err := do(b); err != nil {
			t.Fatal(err)
		}
		got := b.Summary() // the second record's stderr may be read before the first response, since they use different pipes
		if got != `"1"err"on 1""2"err"on 2"` && got != `"1"err"on 1"err"on 2""2"` {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

// A program that keeps exiting without a response is restarted with growing delays.
func TestFrameRestartsBackOff(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	var log bytes.Buffer
	s, ctx := startFrame(t, workerconfig.Config{Sh: `read -r line; exit 3`, Log: workertest.NewLineLogger(&log)})
	s.Pool.MarkResponded()
	begin := time.Now()
	for range 4 {
		if err := s.HandleRecords(ctx, workertest.Records("a"), workertest.NewResults(1)); err != nil {
			t.Fatal(err)
		}
	}
	for s.Waits() == "" && ctx.Err() == nil { // until the fourth process has exited and is backing off for half a second
		time.Sleep(time.Millisecond)
	}
	if got := s.Waits(); got != "sh: exit 3" {
		t.Errorf("it waits for %q", got)
	}
	if took, least := time.Since(begin), (100+200+400)/2*time.Millisecond; took < least {
		t.Errorf("4 starts took %v, want at least %v", took, least)
	}
	if got := log.String(); !strings.Contains(got, `msg="program ended"`) {
		t.Errorf("the log has %s", got)
	}
}

// A program that prints outputs but never completes a record stops the run after a few kills.
func TestFrameNeverEndsARecord(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	s, ctx := startFrame(t, workerconfig.Config{Sh: workertest.FrameScript(`echo "{\"id\":$id,\"body\":\"x\"}"`), Deadline: 50 * time.Millisecond})
	for kills := 1; ; kills++ {
		b := workertest.NewResults(2)
		if err := s.HandleRecords(ctx, workertest.Records("a", "b"), b); err != nil {
			t.Fatalf("after %d kills: %v", kills, err)
		}
		if errors.As(b.Nacks[0], new(*stream.ConfigError)) {
			return
		}
	}
}
