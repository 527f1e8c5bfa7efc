package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"weir/internal/base/terminal"
	"weir/internal/tier"
)

// parseJSONLog returns the entries of a JSON log, without their timestamps.
func parseJSONLog(t *testing.T, log string) (objects []map[string]any) {
	t.Helper()
	for line := range strings.Lines(log) {
		var o map[string]any
		if err := json.Unmarshal([]byte(line), &o); err != nil || o["time"] == nil || o["level"] == nil || o["msg"] == nil {
			t.Fatalf("%q is no object with time, level and msg, in:\n%s", line, log)
		}
		delete(o, "time")
		objects = append(objects, o)
	}
	return objects
}

func TestJSONLog(t *testing.T) {
	var out bytes.Buffer
	stderr := &jsonLogWriter{out: &out}
	log := slog.New(newLogHandler(terminal.NewConsole(stderr), slog.LevelInfo))
	log.Debug("hidden")
	log.Info("done", "took", 1500*time.Millisecond, "err", io.EOF, "records", 3)
	fmt.Fprint(stderr, "one message, ")
	fmt.Fprint(stderr, "\"two\"\nlines\n\n")
	fmt.Fprintln(stderr, "weir: warning: look out")
	fmt.Fprintln(stderr, `{"time": no JSON`)
	printFailure(stderr, 74, "disk full")
	want := []map[string]any{
		{"level": "INFO", "msg": "done", "took": "1.5s", "err": "EOF", "records": 3.0},
		{"level": "INFO", "msg": "one message, \"two\"\nlines"},
		{"level": "WARN", "msg": "look out"},
		{"level": "INFO", "msg": `{"time": no JSON`},
		{"level": "ERROR", "msg": "disk full", "exit": 74.0},
	}
	if diff := cmp.Diff(want, parseJSONLog(t, out.String())); diff != "" {
		t.Error(diff)
	}
}

// TestJSONLogOfErrors checks that the final error is a JSON object too, even if the command line has a mistake before
// --log-format.
func TestJSONLogOfErrors(t *testing.T) {
	for _, tt := range []struct {
		env, args string
		code      int
	}{
		{"text", "start --file nosuch.yaml --log-format json", 78},
		{"text", "start --nosuch --voters x --log-format=json", 2},
		{"json", "start --nosuch", 2},
		{"json", "run nosuch.yaml", 78},
		{"json", "up", 2},
		{"json", "pipe", 2},
		{"json", "mapreduce", 2},
		{"json", "sim --scenario nosuch", 2},
	} {
		t.Setenv("WEIR_LOG_FORMAT", tt.env)
		var stderr bytes.Buffer
		code := execute(nil, strings.Fields(tt.args), io.Discard, &stderr)
		if got := parseJSONLog(t, stderr.String()); code != tt.code || len(got) == 0 || got[len(got)-1]["exit"] != float64(code) {
			t.Errorf("%s: exit code %d, want %d in the last object:\n%s", tt.args, code, tt.code, &stderr)
		}
	}
	for _, args := range []string{"start --nosuch --log-format text", "status --nosuch"} {
		var stderr bytes.Buffer
		if execute(nil, strings.Fields(args), io.Discard, &stderr); !strings.HasPrefix(stderr.String(), "weir: ") {
			t.Errorf("%s: want text, got %s", args, &stderr)
		}
	}
}

// TestJSONLogOfRuns checks that a program's stderr is logged as a JSON object with its role, by every subcommand that
// runs programs to completion.
func TestJSONLogOfRuns(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, nodesOfUp)
	const program = "echo said >&2; cat"
	dir := t.TempDir()
	for name, text := range map[string]string{
		"in": "a\n",
		"p.yaml": "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {file: in}}\n" +
			"  work: {sh: '" + program + "'}\n  out: {sink: discard}\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range [][]string{
		{"run", "p.yaml"}, {"up", "p.yaml", "--voters", "1"}, {"pipe", "--each", "1", program}, {"mapreduce", "--map", program, "--reduce", "cat", "in"},
	} {
		var stderr bytes.Buffer
		cmd := exec.Command("weir", append(args, "--log-format", "json", "--log-level", "debug")...)
		cmd.Dir, cmd.Stdin, cmd.Stderr = dir, strings.NewReader("a\n"), &stderr
		err := cmd.Run()
		fromProgram := func(o map[string]any) bool { return o["role"] != nil && strings.Contains(fmt.Sprint(o), "said") }
		if err != nil || !slices.ContainsFunc(parseJSONLog(t, stderr.String()), fromProgram) {
			t.Errorf("%s: %v; want an object with a role and the program's line:\n%s", args[0], err, &stderr)
		}
	}
}
