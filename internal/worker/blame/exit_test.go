package blame

import (
	"strings"
	"testing"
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

func TestAfterExit(t *testing.T) {
	for _, tc := range exitCases {
		tasks, sizes := tc.parseTasks()
		exit := AfterExit(tc.context(), map[int]Cause{65: BadData, 75: Transient}[tc.code], tasks)
		var words []string
		hasKeyFailure := false
		for i, d := range exit.Decisions {
			hasKeyFailure = hasKeyFailure || d.To == ToNextProcess
			for record := range sizes[i] {
				words = append(words, describeFate(d, record < tasks[i].ReadRecords))
			}
		}
		got := strings.Join(words, " ")
		if got != tc.want || exit.RecordsAreCause != tc.wantsNoBackoff || hasKeyFailure != tc.wantsKeyFailure {
			t.Errorf("%s: got %q, no backoff %t, key failure %t; want %q, %t, %t",
				tc.name, got, exit.RecordsAreCause, hasKeyFailure, tc.want, tc.wantsNoBackoff, tc.wantsKeyFailure)
		}
	}
}

func (tc exitCase) context() Context {
	c := Context{SiblingMayWork: tc.siblingWorks, Attempts: 3}
	if tc.attempts > 0 {
		c.Attempts = tc.attempts
	}
	for i, letter := range tc.history {
		c.Slot.Observe(map[rune]Outcome{'s': Succeeded, 'f': Failed}[letter], RecordHash(100+i))
		c.ProcessHasSucceeded = letter == 's' || c.ProcessHasSucceeded && letter != '|'
	}
	return c
}

// parseTasks returns the tasks of a case, and the number of records in each.
func (tc exitCase) parseTasks() (tasks []Task, sizes []int) {
	read := tc.read
	for word := range strings.FieldsSeq(tc.tasks) {
		size := len(strings.TrimRight(word, "bkmou"))
		has := func(letters string) bool { return strings.ContainsAny(word, letters) }
		tasks, sizes = append(tasks, Task{
			ReadRecords: min(read, size), Attempt: int(word[0] - '0'), IsBatch: tc.isBatch,
			IsBlock: has("b"), HasKey: has("k"), WasMoved: has("m"), IsUnrepeatable: has("ou"),
		}), append(sizes, size)
		read -= min(read, size)
	}
	return tasks, sizes
}

func describeFate(d Decision, wasRead bool) string {
	words := map[Penalty]string{Retry: "free", Excuse: "free-", Doubt: "doubt-", Attempt: "attempt", DeadLetter: "dead"}
	switch {
	case d.To == ToSibling:
		return "moved"
	case d.To == ToNextProcess:
		return "free"
	case wasRead:
		return words[d.Read]
	}
	return words[d.Unread]
}
