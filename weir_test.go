package weir_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"weir"
	"weir/internal/tier"
	"weir/stream"
)

var discardLog = slog.New(slog.DiscardHandler)

var testFuncs = weir.Funcs{
	// words emits the words of a line, and fails on certain words.
	"words": weir.Lines(func(ctx context.Context, line []byte, emit func([]byte)) error {
		for word := range bytes.FieldsSeq(line) {
			switch emit(word); string(word) {
			case "error":
				return errors.New("no good")
			case "panic":
				panic("oh")
			case "retry":
				return weir.Retry(errors.New("busy"))
			case "hang":
				<-ctx.Done()
				return ctx.Err()
			}
		}
		return nil
	}),
	"quote": weir.Lines(func(_ context.Context, line []byte, emit func([]byte)) error {
		emit(fmt.Appendf(nil, "%q", line))
		return nil
	}),
	"size": weir.Lines(func(_ context.Context, line []byte, emit func([]byte)) error {
		emit(fmt.Appendf(nil, `{"size":%d}`, len(line)))
		return nil
	}),
	"left": stream.Each(func(ctx context.Context, r stream.Record, out stream.Emitter) error {
		return out.Emit(ctx, stream.Out{Body: r.Body, Port: "left"})
	}),
}

// TestMain lets the test binary act as a weir command, with or without testFuncs.
func TestMain(m *testing.M) {
	switch os.Getenv("WEIR_TEST_MAIN") {
	case "funcs":
		weir.Main(testFuncs)
	case "plain":
		weir.Main(nil)
	}
	m.Run()
}

// pipelineText returns a pipeline file with the roles in and out, plus the given roles.
func pipelineText(graph, roles string) string {
	return "pipeline: p\ngraph: " + graph + "\nroles:\n  in: {tap: stdin}\n  out: {sink: stdout, order: source}\n  " + roles + "\n"
}

// numberedLines returns one formatted line for each number below n. A large n fills several blocks.
func numberedLines(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

func TestRun(t *testing.T) {
	for name, c := range map[string]struct{ text, in, out, err string }{
		"none or several": {text: pipelineText("in -> f -> out", "f: {go: words}"), in: "a b\n\nc\n", out: "a\nb\nc\n"},
		"blank lines":     {text: pipelineText("in -> f -> out", "f: {go: quote}"), in: "\na\r\n \n\n", out: "\"\"\n\"a\"\n\" \"\n\"\"\n"},
		"blocks":          {text: pipelineText("in -> f -> out", "f: {go: quote, procs: 4}"), in: numberedLines("%d\n", 50000), out: numberedLines("\"%d\"\n", 50000)},
		"keys": {
			text: pipelineText("in -> f -> out", "f: {go: quote, nodes: 2}\nedges:\n  in -> f: {by: key, key: line}"),
			in:   numberedLines("%d\n", 500), out: numberedLines("\"%d\"\n", 500),
		},
		"merge": {
			text: pipelineText("in -> f, g -> m -> h -> out", "f: {go: quote}\n  g: {go: size}\n  m: {merge: text, sep: ' '}\n  h: {go: words}"),
			in:   "a\nbc\n", out: "\"a\"\n{\"size\":1}\n\"bc\"\n{\"size\":2}\n",
		},
		"handler":    {text: pipelineText("in -> f; f.left -> out", "f: {go: left}"), in: "a\nb\n", out: "a\nb\n"},
		"error":      {text: pipelineText("in -> f -> out", "f: {go: words}"), in: "a\nerror\n", err: "line 2 of the input: no good"},
		"panic":      {text: pipelineText("in -> f -> out", "f: {go: words}"), in: "panic\n", err: "line 1 of the input: the function panicked: oh"},
		"last retry": {text: pipelineText("in -> f -> out", "f: {go: words, backoff: 1ms..2ms}"), in: "retry\n", err: "line 1 of the input: busy"},
		"deadline":   {text: pipelineText("in -> f -> out", "f: {go: words, deadline: 5ms}"), in: "hang\n", err: "deadline exceeded"},
		"no such":    {text: pipelineText("in -> f -> out", "f: {go: other}"), err: "has no Go function other: it has left, quote"},
		"no port":    {text: pipelineText("in -> f; f.left -> out", "f: {go: words}"), err: "has no port left"},
		"no source":  {err: "exactly one of File, Text and Graph"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var out bytes.Buffer
			err := weir.Pipeline{Text: c.text, Funcs: testFuncs, Stdin: strings.NewReader(c.in), Stdout: &out, Log: discardLog}.Run(t.Context())
			if (err != nil) != (c.err != "") || !strings.Contains(fmt.Sprint(err), c.err) || err == nil && out.String() != c.out {
				t.Errorf("got %.200q and %v, want %.200q and %q", out.String(), err, c.out, c.err)
			}
		})
	}
}

func TestFailedLinesAreRemovedFromTheirBlock(t *testing.T) {
	dead := filepath.Join(t.TempDir(), "dead")
	var out bytes.Buffer
	err := weir.Pipeline{
		Text: pipelineText("in -> f -> out; f.dead -> bad", "f: {go: words}\n  bad: {sink: {file: '${dead}'}}"), Set: map[string]string{"dead": dead},
		Funcs: testFuncs, Stdin: strings.NewReader("a\nx error\nb\ny panic\nc\n"), Stdout: &out, Log: discardLog,
	}.Run(t.Context())
	letters, _ := os.ReadFile(dead)
	if err != nil || out.String() != "a\nb\nc\n" || string(letters) != "x error\ny panic\n" {
		t.Errorf("got %q, the dead letters %q and %v", out.String(), letters, err)
	}
}

func TestRetryAppliesToOneLine(t *testing.T) {
	var calls atomic.Int32
	flaky := func(_ context.Context, line []byte, emit func([]byte)) error {
		if emit(line); calls.Add(1) < 4 && string(line) == "b" {
			line[0] = 'x'
			return weir.Retry(errors.New("busy"))
		}
		return nil
	}
	var out bytes.Buffer
	err := weir.Pipeline{
		Text:  pipelineText("in -> f -> out", "f: {go: flaky, procs: 1, backoff: 1ms..2ms}"),
		Funcs: weir.Funcs{"flaky": weir.Lines(flaky)}, Stdin: strings.NewReader("a\nb\nc\n"), Stdout: &out, Log: discardLog,
	}.Run(t.Context())
	if err != nil || out.String() != "a\nb\nc\n" || calls.Load() != 5 {
		t.Errorf("got %q after %d calls, and %v", out.String(), calls.Load(), err)
	}
}

func TestRunThatIsCancelledFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	stop := func(context.Context, []byte, func([]byte)) error { cancel(); return nil }
	err := weir.Pipeline{
		Text:  "pipeline: p\ngraph: in -> f -> out\nroles: {in: {tap: {generate: {rate: 100}}}, f: {go: stop}, out: {sink: discard}}",
		Funcs: weir.Funcs{"stop": weir.Lines(stop)}, Log: discardLog,
	}.Run(ctx)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestRejectedRunUnlocksItsFiles(t *testing.T) {
	p := weir.Pipeline{
		Text: "pipeline: p\ngraph: a -> b; a -> c -> d\nroles: {a: {tap: stdin}, b: {sink: {file: '${b}'}}, c: {go: words}, d: {sink: discard}}",
		Set:  map[string]string{"b": filepath.Join(t.TempDir(), "b")}, Stdin: strings.NewReader("a\n"), Log: discardLog,
	}
	if err := p.Run(t.Context()); err == nil {
		t.Fatal("a run without its function succeeds")
	}
	if p.Funcs = testFuncs; p.Run(t.Context()) != nil {
		t.Error("the second run fails")
	}
}

// lineChan is an io.Writer that forwards a sink's output to the test.
type lineChan chan string

func (c lineChan) Write(b []byte) (int, error) { c <- string(b); return len(b), nil }

func TestJoin(t *testing.T) {
	tier.In(t, tier.Gate)
	t.Setenv("WEIR_SECRET", strings.Repeat("ab", 32))
	out := make(lineChan, 1)
	p := weir.Pipeline{Graph: "stdin -> quote -> stdout", Funcs: testFuncs, Stdin: strings.NewReader("a\n"), Stdout: out, Log: discardLog}
	first, err := p.Node(weir.Config{Listen: "127.0.0.1:0", Voters: 1}, "stdin", "stdout")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	firstEnded, ended := make(chan error), make(chan error)
	go func() { firstEnded <- first.Run(t.Context()) }()
	t.Cleanup(func() { <-firstEnded })
	go func() { ended <- p.Join(ctx, weir.Config{Listen: "127.0.0.1:0", Join: []string{first.Addr()}}) }()
	if got := <-out; got != "\"a\"\n" {
		t.Errorf("got %q", got)
	}
	if stop(); <-ended != nil {
		t.Error("the node did not leave cleanly")
	}
}

func TestMainRunsWeirCommand(t *testing.T) {
	tier.In(t, tier.E2E)
	lines := pipelineText("in -> f -> out", "f: {go: words, nodes: 2}")
	jobs := "pipeline: p\ngraph: in -> f -> out\nroles: {in: {tap: jobs}, f: {go: size}, out: {sink: result}}"
	const refusal = "this program has no Go function words"
	for _, c := range []struct {
		main, text, out, wantOutput string
		args                        []string
		code                        int
	}{
		{main: "funcs", text: lines, args: []string{"up"}, out: "a\nb\nc\n"},
		{main: "funcs", text: lines, args: []string{"run"}, out: "a\nb\nc\n"},
		{main: "funcs", text: jobs, args: []string{"run", "--submit", "{\n\"a\":1\n}"}, out: `{"size":`},
		{main: "plain", text: lines, args: []string{"up"}, wantOutput: refusal, code: 78},
		{main: "plain", text: lines, args: []string{"run"}, wantOutput: refusal, code: 78},
		{main: "plain", text: lines, args: []string{"lint"}},
		{main: "plain", text: lines, args: []string{"graph"}},
	} {
		path := filepath.Join(t.TempDir(), "weir.yaml")
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		var out, said bytes.Buffer
		cmd := exec.Command(os.Args[0], slices.Concat(c.args, []string{path})...)
		cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = append(os.Environ(), "WEIR_TEST_MAIN="+c.main), strings.NewReader("a b\nc\n"), &out, &said
		_ = cmd.Run() // the exit code is checked below
		t.Logf("%s %s: stdout %q, stderr %q", c.main, c.args, &out, &said)
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.HasPrefix(out.String(), c.out) || !strings.Contains(said.String(), c.wantOutput) {
			t.Errorf("%s %s: exit %d, want %d with %q and %q", c.main, c.args, code, c.code, c.out, c.wantOutput)
		}
	}
}
