package cli

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"weir/internal/base/terminal"
	"weir/internal/cli/clitest"
)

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
	if diff := cmp.Diff(want, clitest.ParseJSONLog(t, out.String())); diff != "" {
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
		if got := clitest.ParseJSONLog(t, stderr.String()); code != tt.code || len(got) == 0 || got[len(got)-1]["exit"] != float64(code) {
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
