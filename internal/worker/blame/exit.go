package blame

// Context is what is known about a process and its role when a task has failed there.
type Context struct {
	Slot                Slot
	ProcessHasSucceeded bool // the process itself, and not only an earlier one of its slot
	SiblingMayWork      bool // another slot works, or has yet to finish its first call
	Attempts            int  // the role's setting
}

// Task describes adjacent records that a process has failed or left unanswered.
type Task struct {
	ReadRecords int        // how many of them the process has begun to read
	Attempt     int        // of the first record
	Record      RecordHash // of the first record
	IsBlock     bool       // the first record has several independent lines

	IsBatch  bool // the caller bisects the records after a failure, and so finds the bad one itself
	HasKey   bool // a record has a key, which ties it to the process that may keep state for that key
	WasMoved bool // a suspect process has read it and failed, so this is its second failure
	// IsUnrepeatable is set if no other process may run the task: it has had a side effect, or an output is on its way.
	IsUnrepeatable bool
}

// A Destination says where the records of a failed task go.
type Destination int

const (
	// ToSender returns the records with their penalties. The process is not blamed.
	ToSender Destination = iota
	// ToSibling blames the process, and tries the records in a working one. The penalties apply only if none turns up.
	ToSibling
	// ToNextProcess blames and replaces the process. The records have keys, so they are retried in its slot, without using
	// an attempt. If that keeps failing, the slot is retired (MustRetire).
	ToNextProcess
)

// A Penalty says what a failure costs a record.
type Penalty int

const (
	// Retry uses no attempt. It tells the role's breaker that the program is unavailable.
	Retry Penalty = iota
	// Excuse uses no attempt, and does not concern the breaker, because the record has had no call.
	Excuse
	// Doubt uses an attempt, but never the last, and has the record come back alone. It does not concern the breaker.
	Doubt
	// Attempt is an ordinary failed attempt.
	Attempt
	// DeadLetter ends the record immediately.
	DeadLetter
)

// Decision is the fate of one task.
type Decision struct {
	To           Destination
	Read, Unread Penalty // for the records that the process has read, and for the others
}

// Exit is the result of AfterExit.
type Exit struct {
	Outcome   Outcome    // for the slot's history, with the first record of the first task
	Decisions []Decision // one for each task
	// RecordsAreCause is set if the records are the likely cause: they have failed before, the program says so, or they
	// are about to be bisected. The next process then starts without a backoff, or a thousand bad lines would take hours.
	RecordsAreCause bool
}

// AfterExit decides who is to blame for the death of a process. tasks are those that it has left unanswered, oldest
// first, and there is at least one. cause is what its exit code says.
func AfterExit(c Context, cause Cause, tasks []Task) Exit {
	oldest, recordsRead := tasks[0], 0
	for _, t := range tasks {
		recordsRead += t.ReadRecords
	}
	// Exit code 65 does not say which record is bad. A block on its first attempt is retried, and then sent line by line.
	if cause == BadData && (recordsRead != 1 || oldest.IsBlock && oldest.Attempt == 1) {
		cause = Unclassified
	}
	exit := Exit{
		Outcome:         outcomeOfExit(c, cause, recordsRead),
		RecordsAreCause: recordsRead > 0 && (oldest.Attempt > 1 || oldest.IsBatch || cause == BadData),
	}
	c.Slot.Observe(exit.Outcome, oldest.Record)
	c.ProcessHasSucceeded = c.ProcessHasSucceeded || exit.Outcome == Succeeded

	for _, t := range tasks {
		d := Decision{Read: penaltyOfRead(c, cause, t, recordsRead), Unread: penaltyOfUnread(c, cause, recordsRead)}
		d.To = Route(c, t, d.Read)
		exit.Decisions = append(exit.Decisions, d)
	}
	return exit
}

// outcomeOfExit returns what the death of a process shows about its slot. Unlike an error response, a crash counts
// against the slot on any attempt.
func outcomeOfExit(c Context, cause Cause, recordsRead int) Outcome {
	switch {
	case recordsRead > 0:
		const asFirstAttempt = 1
		return OfError(cause, asFirstAttempt)
	case c.ProcessHasSucceeded: // The process has exited between two records.
		return None
	}
	return Unavailable
}

// penaltyOfRead returns the penalty for the records of t that a dead process has read.
func penaltyOfRead(c Context, cause Cause, t Task, recordsRead int) Penalty {
	isLastRetry := c.Attempts > 1 && t.Attempt >= c.Attempts
	switch {
	case cause == BadData:
		return DeadLetter
	case cause == Transient:
		return Retry
	case isLastRetry && recordsRead > 1 && !t.IsBatch: // Another record may be the cause.
		return Doubt
	}
	return Attempt
}

// penaltyOfUnread returns the penalty for the records that a dead process has not read.
func penaltyOfUnread(c Context, cause Cause, recordsRead int) Penalty {
	switch {
	case recordsRead == 0:
		return Retry
	// In a long stretch of bad records, each process would get no further than the first, and the others would wait ever
	// longer for their retry. Doubt has them sent alone instead.
	case c.Slot.HasStreak() && cause != Transient:
		return Doubt
	}
	return Excuse
}

// Route decides where the records of a failed task go. penalty is that of the records that were read, and c.Slot
// already includes the failure.
func Route(c Context, t Task, penalty Penalty) Destination {
	switch {
	case !c.SiblingMayWork || !shouldBlameProcess(c, t, penalty):
		return ToSender
	case t.HasKey:
		return ToNextProcess
	}
	return ToSibling
}

// shouldBlameProcess reports whether the process is a likelier cause of the failure than the records are, and whether the
// records may be run again to find out.
func shouldBlameProcess(c Context, t Task, penalty Penalty) bool {
	mayHaveKeyState := t.HasKey && c.ProcessHasSucceeded
	switch {
	case t.IsUnrepeatable, mayHaveKeyState:
		return false
	case t.ReadRecords == 0:
		return !c.ProcessHasSucceeded
	case penalty != Attempt: // The program has classified the failure itself, or the record is spared anyway.
		return false
	case t.WasMoved, c.Attempts == 1:
		return false
	case t.HasKey: // A stretch of bad records with one key must not retire one slot after another.
		return !c.Slot.HasSucceeded
	}
	return !c.Slot.HasSucceeded || c.Slot.HasStreak()
}
