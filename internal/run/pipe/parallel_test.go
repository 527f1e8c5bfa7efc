package pipe

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"weir/internal/assemble/cmdchain"
)

// fakeCommand returns a step that applies f to its entire input, prints the result, and returns the error of f.
func fakeCommand(f func(in []byte) ([]byte, error)) cmdchain.Step {
	return cmdchain.Step{Run: func(_ context.Context, in, out *os.File) error {
		text, err := io.ReadAll(in)
		if err != nil {
			return err
		}
		text, cmdErr := f(text)
		_, err = out.Write(text)
		return errors.Join(cmdErr, err)
	}}
}

// runParallel runs input through a parallel step whose only command is f, and returns the output.
func runParallel(t *testing.T, cfg Config, input string, f func([]byte) ([]byte, error)) (string, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "in")
	if err := os.WriteFile(path, []byte(input), 0o600); err != nil {
		t.Fatal(err)
	}
	in, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	cfg.Commands, cfg.Procs = []cmdchain.Step{fakeCommand(f)}, 3
	cfg.RecordMax, cfg.Memory = cmp.Or(cfg.RecordMax, 1<<10), cmp.Or(cfg.Memory, 1<<20)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	var got []byte
	err = cmdchain.Run(t.Context(), in, nil, NewParallelStep(cfg), cmdchain.Step{Run: func(_ context.Context, in, _ *os.File) (err error) {
		got, err = io.ReadAll(in)
		return err
	}})
	return string(got), err
}

func numberedLines(from, to int) string {
	var b strings.Builder
	for i := from; i <= to; i++ {
		fmt.Fprintln(&b, i)
	}
	return b.String()
}

func TestOutputMatchesInputByteForByte(t *testing.T) {
	lines := numberedLines(1, 3000)
	for name, tt := range map[string]struct {
		input string
		once  bool
	}{
		"lines":            {input: lines},
		"no final newline": {input: lines + "last"},
		"empty lines":      {input: strings.Repeat("\n", 1000)},
		"a long line":      {input: lines + strings.Repeat("x", 5000) + "\n" + lines},
		"empty":            {once: true},
		"binary":           {input: "\xff\xfea\x00\n\x00" + lines, once: true},
	} {
		var runs atomic.Int32
		got, err := runParallel(t, Config{}, tt.input, func(in []byte) ([]byte, error) { runs.Add(1); return in, nil })
		if err != nil || got != tt.input {
			t.Errorf("%s: %d bytes of %d, %v", name, len(got), len(tt.input), err)
		}
		if n := runs.Load(); n == 0 || (n == 1) != tt.once {
			t.Errorf("%s: the command ran %d times", name, n)
		}
	}
}

// The first block finishes last, so the output of the others is buffered, and exceeds the memory limit.
func TestLargeOutOfOrderOutputIsReordered(t *testing.T) {
	input, laterBlockStarted := numberedLines(1, 100), make(chan struct{}, 100) // Buffered, so that no block waits to send.
	grow := func(in []byte) (out []byte) {
		for line := range bytes.Lines(in) {
			out = append(out, bytes.Repeat(line[:len(line)-1], 20_000)...)
		}
		return out
	}
	got, err := runParallel(t, Config{}, input, func(in []byte) ([]byte, error) {
		if bytes.HasPrefix(in, []byte("1\n")) {
			<-laterBlockStarted
		} else {
			laterBlockStarted <- struct{}{}
		}
		return grow(in), nil
	})
	if want := string(grow([]byte(input))); err != nil || got != want {
		t.Errorf("%d bytes, want %d in order; %v", len(got), len(want), err)
	}
}

func TestUnorderedKeepsLinesIntact(t *testing.T) {
	input := numberedLines(1, 3000) + "last"
	got, err := runParallel(t, Config{Unordered: true}, input, func(in []byte) ([]byte, error) { return in, nil })
	sorted := func(text string) []string { return slices.Sorted(strings.Lines(text)) }
	if err != nil || !slices.Equal(sorted(got), sorted(input)) {
		t.Errorf("other lines, or %v", err)
	}
}

func TestOutputStopsAtFailedBlock(t *testing.T) {
	got, err := runParallel(t, Config{}, numberedLines(1, 3000), func(in []byte) ([]byte, error) {
		if before, _, bad := bytes.Cut(in, []byte("2000\n")); bad {
			return before, &cmdchain.CommandError{Code: 65, Reason: "bad"}
		}
		return in, nil
	})
	if f, ok := errors.AsType[*cmdchain.CommandError](err); !ok || f.Code != 65 || !strings.HasPrefix(f.Reason, "on lines ") || got != numberedLines(1, 1999) {
		t.Errorf("%d lines, %v", strings.Count(got, "\n"), err)
	}
}

// A bracketed value spans blocks. The block that fails on it prints so much that part of its output has already been
// written by then.
func TestValueSpanningBlocksFallsBackToSingleRun(t *testing.T) {
	input := numberedLines(1, 500) + "large\n[\n" + numberedLines(1, 3000) + "]\n" + numberedLines(1, 500)
	grow := func(in []byte) []byte {
		return bytes.Replace(in, []byte("large"), bytes.Repeat([]byte("xyz"), (1<<20)), 1)
	}
	got, err := runParallel(t, Config{Spans: true}, input, func(in []byte) ([]byte, error) {
		if bytes.Count(in, []byte("[")) != bytes.Count(in, []byte("]")) {
			return grow(in), &cmdchain.CommandError{Code: 2}
		}
		return grow(in), nil
	})
	if want := string(grow([]byte(input))); err != nil || got != want {
		t.Errorf("%d bytes, want %d; %v", len(got), len(want), err)
	}
}

// Users need the first line of the fallback run, because line numbers in a command's own messages count from there.
func TestFallbackWarningReportsFirstLine(t *testing.T) {
	var log strings.Builder
	_, err := runParallel(t, Config{Spans: true, Log: slog.New(slog.NewTextHandler(&log, nil))}, numberedLines(1, 3000)+"3001 [\n", func(in []byte) ([]byte, error) {
		if bytes.Contains(in, []byte("[")) {
			return nil, &cmdchain.CommandError{Code: 2, Reason: string(bytes.Fields(in)[0])}
		}
		return in, nil
	})
	if want := fmt.Sprintf("from_line=%v\n", err); !strings.Contains(log.String(), want) {
		t.Errorf("got %s, want %s", &log, want)
	}
}

func TestEarlyExitStopsUpstream(t *testing.T) {
	blocking := cmdchain.Step{Pure: true, Run: func(ctx context.Context, _, _ *os.File) error { <-ctx.Done(); return ctx.Err() }}
	head := cmdchain.Step{Run: func(context.Context, *os.File, *os.File) error { return nil }}
	if err := cmdchain.Run(t.Context(), nil, nil, blocking, blocking, head); err != nil {
		t.Error(err)
	}
}
