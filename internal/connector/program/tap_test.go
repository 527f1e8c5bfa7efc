package program_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"weir/internal/connector/program"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/internal/worker"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

func openProgram(t *testing.T, sh string, cfg text.Config) stream.Reader {
	t.Helper()
	run, err := worker.Prints(workerconfig.Config{Sh: sh, OK: []int{1}, Log: cfg.Log})
	if err != nil {
		t.Fatal(err)
	}
	tp, err := program.NewTap("sh", run, cfg)
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestTapReadsOutputAndRestartsProgram(t *testing.T) {
	tier.Slow(t)
	dir := t.TempDir()
	succeedOnRestart := fmt.Sprintf("test -e %[1]s/$0 && exit 0; : >%[1]s/$0; ", dir)
	for i, tc := range []struct{ name, sh, want, log string }{
		{"lines", `printf 'a\n\nb'`, `["a" "" "b"]`, ""},
		{"nothing", `:`, `[]`, ""},
		{"NULs", `printf 'a\0b\n\0'`, `["a\x00b" "\x00"]`, ""},
		{"a code that is as good as 0", `echo a; exit 1`, `["a"]`, ""},
		{"no input", `cat; echo x`, `["x"]`, ""},
		{"it closes its output, then fails", succeedOnRestart + `echo x; exec >&-; sleep 0.1; exit 3`, `["x"]`, "exit 3"},
		{"it fails", succeedOnRestart + `printf 'a\nb'; echo wrong >&2; exit 3`, `["a" "b"]`, "wrong"},
		{"killing the child", succeedOnRestart + `echo a; kill -9 $$`, `["a"]`, "killed"},
		{"it fails at each start", `echo a; exit 3`, `["a" "a"] error of exit code 1`, "exit 3"},
		{"it leaves a daemon", `sleep 5 & echo a`, `["a"]`, ""},
		{"not there", `no-such-program`, `[] error of exit code 78`, ""},
		{"a line without end", `yes | tr -d '\n'`, `[] error of exit code 65`, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var log bytes.Buffer
			sh := strings.ReplaceAll(tc.sh, "$0", fmt.Sprint(i))
			cfg := text.Config{Attempts: 2, Log: slog.New(slog.NewTextHandler(&log, nil))}
			bodies, _, err := taptest.ReadAll(openProgram(t, sh, cfg))
			got := fmt.Sprintf("%q", bodies)
			if err != nil {
				got += fmt.Sprintf(" error of exit code %d", max(stream.ExitCode(err), 1))
			}
			if got != tc.want || !strings.Contains(log.String(), tc.log) {
				t.Errorf("got %s, %v; want %s; the log is %s", got, err, tc.want, log.String())
			}
		})
	}
}

// The output of a program and of its leftover children is read to the end, however long the downstream roles take. By
// the time of the late Read, the program has exited and the pipe holds more than one Read can return.
func TestSlowReaderLosesNoOutput(t *testing.T) {
	tier.In(t, tier.E2E)
	programs := []string{
		"seq 100000",
		"seq 50000; sleep 0.1; seq 50001 100000",
		"(seq 50000; sleep 0.1; seq 50001 100000) &", // sh exits long before its child.
	}
	got := make([][]byte, len(programs))
	readers := make([]stream.Reader, len(programs))
	next := func(i int) error {
		out, _, err := readers[i].Next(t.Context())
		if err == nil {
			got[i] = append(append(got[i], out.Body...), '\n')
		}
		return err
	}
	for i, sh := range programs {
		readers[i] = openProgram(t, sh, text.Config{Block: true})
		if err := next(i); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(program.OrphanOutputTimeout + 100*time.Millisecond) // Simulate a slow downstream role.
	for i, sh := range programs {
		var err error
		for err == nil {
			err = next(i)
		}
		lines := bytes.Count(got[i], []byte("\n"))
		if err != io.EOF || lines != 100000 || !bytes.HasSuffix(got[i], []byte("\n99999\n100000\n")) {
			t.Errorf("%s: %d lines of 100000 were read, %v", sh, lines, err)
		}
	}
}

// A program that prints as fast as it can is slowed by backpressure, and terminated when the tap closes. SIGKILL is
// used if it ignores SIGTERM.
func TestCloseTerminatesProgram(t *testing.T) {
	tier.In(t, tier.Default, tier.Figures)
	tier.Slow(t)
	for _, sh := range []string{"yes", "trap '' TERM; yes", "trap '' TERM; sleep 3600"} {
		pidFile := t.TempDir() + "/pid"
		r := openProgram(t, "echo $$ >"+pidFile+"; echo first; "+sh, text.Config{Block: true})
		if _, _, err := r.Next(t.Context()); err != nil {
			t.Fatal(err)
		}
		cause := errors.New("why")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, cause)
		var err error
		for err == nil {
			_, _, err = r.Next(ctx)
		}
		cancel()
		if !errors.Is(err, cause) {
			t.Errorf("%s: error %v", sh, err)
		}
		startedAt := time.Now()
		if err := r.Close(); err != nil {
			t.Error(err)
		}
		tier.AtMost(t, "time to end the tap "+sh, time.Since(startedAt), 20*time.Second)
		content, err := os.ReadFile(pidFile)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat("/proc/" + strings.TrimSpace(string(content))); err == nil {
			t.Errorf("%s: it lives on", sh)
		}
	}
}

// A program may run forever, so a bad line is skipped instead of stopping the tap. If the program does end, the tap
// fails, because its input was incomplete.
func TestBadLineFailsOnlyAtTheEnd(t *testing.T) {
	for _, csv := range []bool{false, true} {
		r := openProgram(t, `printf 'k,v\n1,a\n2,%099d\n3,a\n' 0`, text.Config{RecordMax: 50, CSV: csv})
		var last string
		var err error
		for err == nil || err == stream.ErrGap {
			var body string
			body, _, err = taptest.NextWithin(t, r, time.Minute)
			last = cmp.Or(body, last)
		}
		if r.Close(); !strings.Contains(last, "3") || stream.ExitCode(err) != 65 {
			t.Errorf("csv %t: the last record is %q, error %v", csv, last, err)
		}
	}
}
