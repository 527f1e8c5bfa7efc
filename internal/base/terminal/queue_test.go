package terminal

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// reader takes a message after each pause.
type reader struct {
	pause time.Duration
	got   []string
}

func (r *reader) Write(p []byte) (int, error) {
	time.Sleep(r.pause)
	r.got = append(r.got, strings.TrimSpace(string(p)))
	return len(p), nil
}

// overflow writes the lines 0 to 9, of which a queue holds four.
func overflow(q *LogQueue) {
	for i := range 10 {
		fmt.Fprintf(q, "%d%s\n", i, strings.Repeat(" ", queueBytesMax/4-2))
	}
}

func TestQueueKeepsUpWithAPromptReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{pause: time.Millisecond}
		overflow(&LogQueue{Out: r})
		if len(r.got) != 10 {
			t.Errorf("without a flush the reader has %v", r.got)
		}
	})
}

func TestQueueLosesNothingOfASlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{pause: stalledAfter / 2}
		q := &LogQueue{Out: r}
		overflow(q)
		q.Flush(t.Context(), stalledAfter)
		if got := strings.Join(r.got, ""); got != "0123456789" {
			t.Errorf("the reader has %s", got)
		}
	})
}

func TestQueueDropsTheOldestLinesOfAStalledReader(t *testing.T) {
	for asJSON, notice := range map[bool]string{false: "lines=5", true: `"lines":5}`} {
		synctest.Test(t, func(t *testing.T) {
			r := &reader{pause: time.Minute}
			q := &LogQueue{Out: r, JSON: asJSON}
			began := time.Now()
			overflow(q)
			q.Flush(t.Context(), stalledAfter)
			if took := time.Since(began); took > stalledAfter {
				t.Errorf("the writer was blocked for %v", took)
			}
			q.Flush(t.Context(), time.Hour)
			if got := strings.Join(r.got, " "); r.got[0] != "0" || !strings.HasSuffix(got, notice+" 6 7 8 9") {
				t.Errorf("the reader has %s", got)
			}
		})
	}
}
