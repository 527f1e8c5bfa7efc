package each

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/callee"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func sinkRecords(bodies ...string) []stream.Record {
	var rs []stream.Record
	for _, b := range bodies {
		rs = append(rs, workertest.Record(b))
	}
	return rs
}

// The program's handling of a batch and its exit code determine the batch's result.
func TestSinkProgram(t *testing.T) {
	tier.Slow(t)
	big := strings.Repeat("0123456789abcde\n", 200_000) + "end"
	for _, tc := range []struct {
		name string
		sh   string
		in   []stream.Record
		want string // expected contents of the file "out"
		exit int
		err  string
	}{
		{"lines", "cat >out", sinkRecords("a", "", "b\nc"), "a\n\nb\nc\n", 0, ""},
		{"files", `cat >>out; echo " $WEIR_HEADER_NAME" >>out`, []stream.Record{workertest.FileRecord("x", "a\n"), workertest.FileRecord("y", "")}, "a\n x\n y\n", 0, ""},
		{"more than a pipe holds", "cat >out; echo done", sinkRecords(big, big), big + "\n" + big + "\n", 0, ""},
		{"prints all", "tee out", sinkRecords(big), big + "\n", 0, ""},
		{"reads nothing", "exec <&-; sleep .1; echo >out", sinkRecords(big), "\n", 0, ""},
		{"attempt", `echo $WEIR_ATTEMPT $WEIR_ROLE >out`, sinkRecords("a"), "1 r\n", 0, ""},
		{"exit 1", "cat >out; echo why >&2; exit 1", sinkRecords("a"), "a\n", 0, "sh: exit 1: why"},
		{"exit 65", "exit 65", sinkRecords("a"), "", 65, "sh: exit 65"},
		{"exit 75", "exit 75", sinkRecords("a"), "", 75, "sh: exit 75"},
		{"exit 127", "no-such-program-x", sinkRecords("a"), "", 78, "sh: exit 127, program not found: /bin/sh: 1: no-such-program-x: not found"},
		{"killed", "kill -9 $$", sinkRecords("a"), "", 0, "sh: killed by SIGKILL, perhaps for lack of memory"},
		{"a daemon stays", "sleep 60 & cat >out", sinkRecords("a"), "a\n", 0, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			s, err := newTestSink(workerconfig.Config{Sh: tc.sh, Dir: dir, Role: "r"})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			err = s.Write(ctx, tc.in, stream.Seen{})
			if fmt.Sprint(err) != tc.err && (err != nil || tc.err != "") || stream.ExitCode(err) != tc.exit {
				t.Errorf("error %v (%d), want %s (%d)", err, stream.ExitCode(err), tc.err, tc.exit)
			}
			if stream.IsPoison(err) != (tc.exit == 65) {
				t.Errorf("error %v is poison: %v", err, stream.IsPoison(err))
			}
			if got, _ := os.ReadFile(filepath.Join(dir, "out")); string(got) != tc.want {
				t.Errorf("it wrote %d bytes %.40q, want %d %.40q", len(got), got, len(tc.want), tc.want)
			}
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestSinkProgramLogs(t *testing.T) {
	var log bytes.Buffer
	s, err := newTestSink(workerconfig.Config{Sh: "echo said; echo warned >&2", Role: "r", Log: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Write(t.Context(), sinkRecords("a"), stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"level=INFO msg=stdout role=r line=said\n", "level=WARN msg=stderr role=r line=warned\n"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log has %s, want %s", &log, want)
		}
	}
}

// A program that does not exit is killed with its descendants when its role stops.
func TestSinkProgramCancelled(t *testing.T) {
	dir := t.TempDir()
	s, err := newTestSink(workerconfig.Config{Sh: "trap '' TERM; echo >started; sleep 600", Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	s.(*programSink).GracePeriod = 200 * time.Millisecond
	why := errors.New("why")
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	go func() { // exits when the file appears, or when the test times out
		for t.Context().Err() == nil {
			if _, err := os.Stat(filepath.Join(dir, "started")); err == nil {
				break
			}
			time.Sleep(5 * time.Millisecond)
		}
		cancel(why)
	}()
	if err := s.Write(ctx, sinkRecords("a"), stream.Seen{}); !errors.Is(err, why) {
		t.Errorf("error %v, want %v", err, why)
	}
	if err := s.Write(ctx, sinkRecords("a"), stream.Seen{}); !errors.Is(err, why) {
		t.Errorf("error %v, want %v", err, why)
	}
}

// A hung program is killed with its descendants, and its records fail.
func TestSinkProgramHangs(t *testing.T) {
	tier.In(t, tier.E2E)
	s, err := newTestSink(workerconfig.Config{Sh: "cat >/dev/null; sleep 600", Deadline: 300 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	err = s.Write(ctx, sinkRecords("a"), stream.Seen{})
	const want = "run sh: it neither read nor printed a byte for 300ms, and was killed: raise deadline if it is slow"
	if err == nil || err.Error() != want || stream.ExitCode(err) != 0 {
		t.Errorf("error %v (%d), want %s", err, stream.ExitCode(err), want)
	}
}

func TestSinkProgramMissing(t *testing.T) {
	if _, err := newTestSink(workerconfig.Config{Exec: []string{"no-such-program-x"}}); stream.ExitCode(err) != 78 {
		t.Errorf("error %v (%d)", err, stream.ExitCode(err))
	}
}

func newTestSink(cfg workerconfig.Config) (stream.Sink, error) {
	role, err := callee.NewProgram(cfg)
	if err != nil {
		return nil, err
	}
	return NewSink(role), nil
}
