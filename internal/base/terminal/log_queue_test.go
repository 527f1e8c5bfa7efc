package terminal

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// slowWriter simulates the reader of a log, which accepts each message only after a delay.
type slowWriter struct {
	delay time.Duration
	got   []string
}

func (w *slowWriter) Write(p []byte) (int, error) {
	time.Sleep(w.delay)
	w.got = append(w.got, strings.TrimSpace(string(p)))
	return len(p), nil
}

// overflowQueue writes the lines 0 to 9, padded so that only four of them fit in the queue.
func overflowQueue(q *LogQueue) {
	for i := range 10 {
		fmt.Fprintf(q, "%d%s\n", i, strings.Repeat(" ", maxQueueBytes/4-2))
	}
}

func TestLogQueueIsSynchronousForFastReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &slowWriter{delay: time.Millisecond}
		overflowQueue(&LogQueue{Out: r})
		if len(r.got) != 10 {
			t.Errorf("without a flush the reader has %v", r.got)
		}
	})
}

func TestLogQueueLosesNothingForSlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &slowWriter{delay: stallTimeout / 2}
		q := &LogQueue{Out: r}
		overflowQueue(q)
		q.Flush(t.Context(), stallTimeout)
		if got := strings.Join(r.got, ""); got != "0123456789" {
			t.Errorf("the reader has %s", got)
		}
	})
}

func TestLogQueueWaitsForStalledReaderIfItMustNotDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &slowWriter{delay: time.Minute}
		q := &LogQueue{Out: r}
		q.NeverDrop.Store(true)
		overflowQueue(q)
		q.Flush(t.Context(), time.Hour)
		if got := strings.Join(r.got, ""); got != "0123456789" {
			t.Errorf("the reader has %s", got)
		}
	})
}

func TestLogQueueDropsOldestLinesForStalledReader(t *testing.T) {
	for asJSON, notice := range map[bool]string{false: "lines=5", true: `"lines":5}`} {
		synctest.Test(t, func(t *testing.T) {
			r := &slowWriter{delay: time.Minute}
			q := &LogQueue{Out: r, JSON: asJSON}
			startedAt := time.Now()
			overflowQueue(q)
			q.Flush(t.Context(), stallTimeout)
			if took := time.Since(startedAt); took > stallTimeout {
				t.Errorf("the writer was blocked for %v", took)
			}
			q.Flush(t.Context(), time.Hour)
			if got := strings.Join(r.got, " "); r.got[0] != "0" || !strings.HasSuffix(got, notice+" 6 7 8 9") {
				t.Errorf("the reader has %s", got)
			}
		})
	}
}
