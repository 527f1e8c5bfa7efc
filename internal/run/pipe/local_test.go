package pipe

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/cmdchain"
	"weir/internal/tier"
)

// Large blocks have paced pipes, and use the buffers of earlier ones. With Spans, a failed block and those behind it are read again from these.
func TestLargeBlocks(t *testing.T) {
	tier.Slow(t)
	input := strings.Repeat(numbers(1, 100_000), 40) + "[\n" + strings.Repeat(numbers(1, 100_000), 14) + "]"
	for _, spans := range []bool{false, true} {
		got, err := through(t, Config{Pure: true, Spans: spans, RecordMax: 1 << 20, Memory: 64 << 20}, input, func(in []byte) ([]byte, error) {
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

func TestExit75IsNoAttempt(t *testing.T) {
	tier.Slow(t)
	var runs atomic.Int32
	got, err := through(t, Config{}, "a\n", func(in []byte) ([]byte, error) {
		if runs.Add(1) <= 3 {
			return in, &cmdchain.CommandError{Code: 75}
		}
		return in, nil
	})
	if err != nil || got != "a\n" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestBlocksFollowTheCostOfAStart(t *testing.T) {
	l := &localRun{segment: &segment{cfg: Config{Pure: true, Procs: 2, RecordMax: 1 << 20, Memory: 64 << 20}}}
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
		l.learn(c.bytes, c.took)
		if got := l.blockSize(); got != c.want {
			t.Errorf("after %d bytes in %v: %d, want %d", c.bytes, c.took, got, c.want)
		}
	}
}

func TestSlowLinesUseAllProcesses(t *testing.T) {
	var running atomic.Int32
	all := make(chan struct{})
	got, err := through(t, Config{Divides: true}, numbers(1, 20)+"no newline", func(in []byte) ([]byte, error) {
		if running.Add(1) == 3 {
			close(all)
		}
		select {
		case <-all:
			return in, nil
		case <-time.After(10 * time.Second):
			return nil, errors.New("the other processes have no lines")
		}
	})
	if err != nil || got != numbers(1, 20)+"no newline" {
		t.Errorf("got %q, %v", got, err)
	}
}
