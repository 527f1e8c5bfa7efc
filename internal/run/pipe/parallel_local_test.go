package pipe

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/assemble/cmdchain"
	"weir/internal/tier"
)

// Large blocks use paced pipes, and reuse the buffers of earlier blocks. With Config.Spans, a failed block and those
// after it are read again from these buffers.
func TestLargeBlocksSurviveBufferReuse(t *testing.T) {
	tier.Slow(t)
	input := strings.Repeat(numberedLines(1, 100_000), 40) + "[\n" + strings.Repeat(numberedLines(1, 100_000), 14) + "]"
	for _, spans := range []bool{false, true} {
		got, err := runParallel(t, Config{Pure: true, Spans: spans, RecordMax: 1 << 20, Memory: 64 << 20}, input, func(in []byte) ([]byte, error) {
			if spans && bytes.Contains(in, []byte("[")) != bytes.Contains(in, []byte("]")) {
				return in, &cmdchain.CommandError{Code: 2}
			}
			return in, nil
		})
		if err != nil || got != input {
			t.Errorf("spans %v: %d bytes of %d, %v", spans, len(got), len(input), err)
		}
	}
}

func TestExit75DoesNotCountAsAttempt(t *testing.T) {
	tier.Slow(t)
	var runs atomic.Int32
	got, err := runParallel(t, Config{}, "a\n", func(in []byte) ([]byte, error) {
		if runs.Add(1) <= 3 {
			return in, &cmdchain.CommandError{Code: 75}
		}
		return in, nil
	})
	if err != nil || got != "a\n" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestBlockSizeAdaptsToStartupCost(t *testing.T) {
	l := &localExecutor{parallelRun: &parallelRun{cfg: Config{Pure: true, Procs: 2, RecordMax: 1 << 20, Memory: 64 << 20}}}
	for _, c := range []struct {
		bytes int
		took  time.Duration
		want  int
	}{
		{100, 10 * time.Millisecond, 3200},
		{1 << 20, 80 * time.Millisecond, 4 << 20},
		{100, 10 * time.Millisecond, 4 << 20},
		{4 << 20, 1280 * time.Millisecond, 1 << 20},
		{4 << 20, 20 * time.Millisecond, 15 << 19},
	} {
		l.recordBlockTime(c.bytes, c.took)
		if got := l.nextBlockBytes(); got != c.want {
			t.Errorf("after %d bytes in %v: %d, want %d", c.bytes, c.took, got, c.want)
		}
	}
}

func TestSlowLinesUseAllProcesses(t *testing.T) {
	var running atomic.Int32
	allRunning := make(chan struct{})
	got, err := runParallel(t, Config{Divides: true}, numberedLines(1, 20)+"no newline", func(in []byte) ([]byte, error) {
		if running.Add(1) == 3 {
			close(allRunning)
		}
		select {
		case <-allRunning:
			return in, nil
		case <-time.After(10 * time.Second):
			return nil, errors.New("the other processes have no lines")
		}
	})
	if err != nil || got != numberedLines(1, 20)+"no newline" {
		t.Errorf("got %q, %v", got, err)
	}
}
