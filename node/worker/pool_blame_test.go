package worker

import (
	"errors"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"weir/internal/failure/breaker"
	"weir/internal/responsecache"
	"weir/stream"
)

// exitCase describes a process that has exited with unanswered records.
type exitCase struct {
	name string
	// history has a letter for each earlier record of the slot: s for a success, and f for a failure. A bar separates
	// the records of earlier processes from those of this one.
	history string
	// tasks has a word for each task, and a digit for the attempt of each of its records. Letters describe the task:
	// b is a block, k has a key, m was moved here, o has had an output, and u is unrepeatable.
	tasks        string
	read         int // records that the process has read
	code         int // exit code
	attempts     int // 0 means 3
	isBatch      bool
	siblingWorks bool

	want            string // a word for each record; "-" marks a failure that the breaker ignores
	wantsNoBackoff  bool   // the records are the likely cause of the exit
	wantsKeyFailure bool
}

var exitCases = []exitCase{
	{name: "nothing read", tasks: "111", code: 1, want: "free free free"},
	{name: "nothing read, and exit 65", tasks: "1", code: 65, want: "free"},
	{name: "the first of three read", history: "|s", tasks: "111", read: 1, code: 1, want: "attempt free- free-"},
	{name: "two of three read", history: "|s", tasks: "1 1 1", read: 2, code: 1, want: "attempt attempt free-"},
	{name: "a retry crashes", history: "|s", tasks: "2", read: 1, code: 1, want: "attempt", wantsNoBackoff: true},
	{name: "exit 75", history: "|s", tasks: "11", read: 1, code: 75, want: "free free-"},
	{name: "exit 65 at one record", tasks: "11", read: 1, code: 65, want: "dead free-", wantsNoBackoff: true},
	{name: "exit 65 at two records", history: "|s", tasks: "11", read: 2, code: 65, want: "attempt attempt"},
	{name: "exit 65 at a new block", history: "|s", tasks: "1b", read: 1, code: 65, want: "attempt"},
	{name: "exit 65 at a retried block", tasks: "2b", read: 1, code: 65, want: "dead", wantsNoBackoff: true},
	{name: "a stretch of bad records", history: "sff|", tasks: "11", read: 1, code: 1, want: "attempt doubt-"},
	{name: "a stretch, and exit 75", history: "sfff|", tasks: "11", read: 1, code: 75, want: "free free-"},
	{name: "a shared last attempt", history: "|s", tasks: "3 1", read: 2, code: 1, want: "doubt- attempt", wantsNoBackoff: true},
	{name: "a last attempt alone", history: "|s", tasks: "3 1", read: 1, code: 1, want: "attempt free-", wantsNoBackoff: true},
	{name: "a shared only attempt", history: "|s", tasks: "1 1", read: 2, code: 1, attempts: 1, want: "attempt attempt"},
	{name: "a batch", history: "|s", tasks: "33", read: 2, code: 1, isBatch: true, want: "attempt attempt", wantsNoBackoff: true},

	{name: "a slot that never worked", tasks: "11", read: 1, code: 1, siblingWorks: true, want: "moved moved"},
	{name: "a process that never started", history: "s|", tasks: "1", code: 1, siblingWorks: true, want: "moved"},
	{name: "a working process between records", history: "|s", tasks: "1", code: 1, siblingWorks: true, want: "free"},
	{name: "a slot that has worked", history: "sf|", tasks: "1", read: 1, code: 1, siblingWorks: true, want: "attempt"},
	{name: "a slot that has stopped working", history: "sff|", tasks: "1", read: 1, code: 1, siblingWorks: true, want: "moved"},
	{name: "moved before", tasks: "1m", read: 1, code: 1, siblingWorks: true, want: "attempt"},
	{name: "an output is out", tasks: "1o", read: 1, code: 1, siblingWorks: true, want: "attempt"},
	{name: "a side effect", tasks: "1u", read: 1, code: 1, siblingWorks: true, want: "attempt"},
	{name: "an only attempt", tasks: "1", read: 1, code: 1, attempts: 1, siblingWorks: true, want: "attempt"},
	{name: "an only attempt, unread", tasks: "1", code: 1, attempts: 1, siblingWorks: true, want: "moved"},
	{name: "classified by the program", tasks: "1", read: 1, code: 75, siblingWorks: true, want: "free"},
	{name: "a key in a slot that never worked", tasks: "11k", read: 1, code: 1, siblingWorks: true, want: "free free", wantsKeyFailure: true},
	{name: "a key in a process that never started", tasks: "1k", code: 1, siblingWorks: true, want: "free", wantsKeyFailure: true},
	{name: "a stretch with a key", history: "sff|", tasks: "1k", read: 1, code: 1, siblingWorks: true, want: "attempt"},
	{name: "a key in a process with state", history: "|s", tasks: "1k", code: 1, siblingWorks: true, want: "free"},
}

func TestBlameAfterExit(t *testing.T) {
	for _, tc := range exitCases {
		pool := newFramePool(&program{attempts: 3, nonIdempotent: true, stderrLog: new(proc.OutputLog), processSlots: make(chan struct{}, 2)})
		if pool.batched = tc.isBatch; tc.attempts > 0 {
			pool.attempts = tc.attempts
		}
		pool.slots[1].tasks = make(chan task, 9)
		pool.slots[1].isWorking.Store(tc.siblingWorks)
		p := newPooledProcess(pool, pool.slots[0])
		p.cmd = &process{Cmd: new(exec.Cmd), stdinBytesRead: int64(4 * tc.read)}
		for i, letter := range tc.history {
			switch letter {
			case 's':
				p.recordResponse(&stream.Record{}, nil)
			case 'f':
				p.recordResponse(&stream.Record{ID: stream.ID{Seq: uint64(100 + i)}}, errors.New("failed"))
			case '|':
				p.hasSucceeded.Store(false)
			}
		}
		records, b := make([]stream.Record, 0, 9), newFakeBatch(9)
		var done sync.WaitGroup
		for word := range strings.FieldsSeq(tc.tasks) {
			task := task{results: b, next: len(records), done: &done, stdinOffset: int64(4 * len(records)), wasRetried: strings.Contains(word, "m")}
			task.hasOutput = strings.Contains(word, "o")
			for _, digit := range strings.TrimRight(word, "bkmou") {
				r := stream.Record{Attempt: int(digit - '0'), Out: stream.Out{Body: []byte("abc")}, Calls: new(responsecache.Attempt)}
				r.Calls.Reset(new(responsecache.Repeats), false)
				if strings.Contains(word, "b") {
					r.Body[1] = '\n'
				}
				r.KeySlot = strings.Count(word, "k")
				r.Calls.SetUnrepeatable(strings.Contains(word, "u"))
				records = append(records, r)
			}
			task.records, task.end = records, len(records)
			done.Add(1)
			p.inFlight = append(p.inFlight, task)
		}
		var err error = &ExitError{Code: tc.code}
		if tc.code == exitTempfail {
			err = stream.Retry(0, err)
		}
		p.failInFlight(t.Context(), err)
		pool.failovers.Wait()
		var got []string
		for i := range records {
			got = append(got, describePenalty(b.nacks[i]))
		}
		if got := strings.Join(got, " "); got != tc.want || p.madeProgress != tc.wantsNoBackoff || p.wasBlamedForKey.Load() != tc.wantsKeyFailure {
			t.Errorf("%s: got %q, no backoff %t, key failure %t", tc.name, got, p.madeProgress, p.wasBlamedForKey.Load())
		}
	}
}

func describePenalty(err error) (word string) {
	_, isRetry := stream.RetryAfter(err)
	switch {
	case err == nil:
		return "moved"
	case stream.IsPoison(err):
		return "dead"
	case stream.IsDeferred(err):
		word = "doubt"
	case isRetry:
		word = "free"
	default:
		word = "attempt"
	}
	if class, _ := breaker.Classify(err); class == breaker.Neutral {
		word += "-"
	}
	return word
}
