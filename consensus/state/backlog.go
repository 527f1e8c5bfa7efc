package state

import (
	"cmp"
	"iter"
	"math"
	"strings"
)

// Backlog holds the jobs that the tap has not been given: those that are scheduled, and those that wait for a worker. They have no Number.
// It is immutable once published, and shares most of its memory with earlier versions. A nil Backlog is empty.
type Backlog struct {
	byID   tree
	byAge  tree // the ready jobs, then the scheduled ones
	ready  tree // the jobs that are due, in the order in which they start
	timers tree // the jobs that are scheduled or have a timeout, by waiting.wakeMS

	bytes   int64  // as Job.bytes counts
	encoded int64  // of the jobs, as WriteTo writes them
	sum     uint64 // of their checksums
}

type tree = sortedSet[*waiting]

// waiting is a Job of the backlog, in a third of the memory and two allocations. It is immutable.
type waiting struct {
	text string // the ID, the callback and the document

	ticket uint64
	turn   uint64 // orders the jobs of one priority; 0 while it is scheduled

	acceptedMS, atMS, timeoutMS int64
	priority, attempt           int32
	idEnd, callbackEnd          uint32 // in text
	nonce                       uint32
	allowPartial                bool
}

func newWaiting(j *Job) *waiting {
	return &waiting{
		text: j.ID + j.Callback + string(j.Doc), idEnd: uint32(len(j.ID)), callbackEnd: uint32(len(j.ID) + len(j.Callback)),
		ticket: j.Ticket, acceptedMS: j.AcceptedMS, atMS: j.AtMS, timeoutMS: j.TimeoutMS,
		priority: j.Priority, attempt: int32(j.Attempt), allowPartial: j.AllowPartial, nonce: j.Nonce,
	}
}

func (w *waiting) id() string       { return w.text[:w.idEnd] }
func (w *waiting) callback() string { return w.text[w.idEnd:w.callbackEnd] }
func (w *waiting) doc() string      { return w.text[w.callbackEnd:] }
func (w *waiting) scheduled() bool  { return w.turn == 0 }
func (w *waiting) hasTimer() bool   { return w.scheduled() || w.timeoutMS > 0 }
func (w *waiting) bytes() int {
	return submittedBytes(w.id(), w.callback(), len(w.doc())) + textBytes("")
}

// wakeMS is when the job is due, or else when it times out.
func (w *waiting) wakeMS() int64 {
	if w.scheduled() {
		return w.atMS
	}
	return max(w.acceptedMS, w.atMS) + w.timeoutMS
}

// head returns the job without its document.
func (w *waiting) head() Job {
	j := Job{
		ID: w.id(), Callback: w.callback(), State: JobAccepted,
		Ticket: w.ticket, AcceptedMS: w.acceptedMS, AtMS: w.atMS, TimeoutMS: w.timeoutMS,
		Priority: w.priority, Attempt: int(w.attempt), AllowPartial: w.allowPartial, Nonce: w.nonce,
	}
	if w.scheduled() {
		j.State = JobScheduled
	}
	return j
}

// job returns the whole job. It shares no memory with w, or its ID would pin a second copy of the document.
func (w *waiting) job() *Job {
	j := w.head()
	j.ID = strings.Clone(j.ID)
	j.Callback = strings.Clone(j.Callback)
	j.Doc = []byte(w.doc())
	return &j
}

func newBacklog() *Backlog {
	return &Backlog{
		byID: newSortedSet(func(a, b *waiting) bool { return a.id() < b.id() }),
		byAge: newSortedSet(func(a, b *waiting) bool {
			if a.scheduled() != b.scheduled() {
				return b.scheduled()
			}
			return cmp.Or(cmp.Compare(a.acceptedMS, b.acceptedMS), cmp.Compare(a.ticket, b.ticket)) < 0
		}),
		ready: newSortedSet(func(a, b *waiting) bool {
			return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.turn, b.turn)) < 0
		}),
		timers: newSortedSet(func(a, b *waiting) bool {
			return cmp.Or(cmp.Compare(a.wakeMS(), b.wakeMS()), cmp.Compare(a.ticket, b.ticket)) < 0
		}),
	}
}

// edit returns a copy that may be changed, in constant time.
func (b *Backlog) edit() *Backlog {
	if b == nil {
		return newBacklog()
	}
	next := *b
	for _, t := range []*tree{&next.byID, &next.byAge, &next.ready, &next.timers} {
		*t = (*t).clone()
	}
	return &next
}

func (b *Backlog) add(w *waiting) {
	b.byID.ReplaceOrInsert(w)
	b.byAge.ReplaceOrInsert(w)
	if !w.scheduled() {
		b.ready.ReplaceOrInsert(w)
	}
	if w.hasTimer() {
		b.timers.ReplaceOrInsert(w)
	}
	b.bytes += int64(w.bytes())
	b.encoded += w.encodedSize()
	b.sum += w.checksum()
}

func (b *Backlog) remove(w *waiting) {
	b.byID.Delete(w)
	b.byAge.Delete(w)
	if !w.scheduled() {
		b.ready.Delete(w)
	}
	if w.hasTimer() {
		b.timers.Delete(w)
	}
	b.bytes -= int64(w.bytes())
	b.encoded -= w.encodedSize()
	b.sum -= w.checksum()
}

func (b *Backlog) find(id string) *waiting {
	if b == nil {
		return nil
	}
	w, _ := b.byID.Get(&waiting{text: id, idEnd: uint32(len(id))})
	return w
}

// Has reports whether a job waits.
func (b *Backlog) Has(id string) bool { return b.find(id) != nil }

// Len returns the number of jobs, scheduled ones included.
func (b *Backlog) Len() int {
	if b == nil {
		return 0
	}
	return b.byID.Len()
}

// Ready returns the number of jobs that wait only for a worker.
func (b *Backlog) Ready() int {
	if b == nil {
		return 0
	}
	return b.ready.Len()
}

func (b *Backlog) size() int64 {
	if b == nil {
		return 0
	}
	return b.bytes
}

// WakeMS returns the earliest time at which Release finds a job due or timed out; math.MaxInt64: never.
func (b *Backlog) WakeMS() int64 {
	if b == nil || b.timers.Len() == 0 {
		return math.MaxInt64
	}
	first, _ := b.timers.Min()
	return first.wakeMS()
}

// NewestIn yields the jobs of a state without their documents, by falling AcceptedMS and Ticket. It skips those above the given pair.
func (b *Backlog) NewestIn(state JobState, acceptedMS int64, ticket uint64) iter.Seq[Job] {
	from := &waiting{acceptedMS: acceptedMS, ticket: ticket}
	if state != JobScheduled {
		from.turn = 1
	}
	return func(yield func(Job) bool) {
		if b == nil {
			return
		}
		b.byAge.DescendLessOrEqual(from, func(w *waiting) bool {
			job := w.head()
			return job.State == state && yield(job)
		})
	}
}

// InTurn yields the ready jobs without their documents, in the order in which they start. It skips those above a priority.
func (b *Backlog) InTurn(priority int32) iter.Seq[Job] {
	return func(yield func(Job) bool) {
		if b != nil {
			b.ready.AscendGreaterOrEqual(&waiting{priority: priority}, func(w *waiting) bool { return yield(w.head()) })
		}
	}
}
