package state

import (
	"cmp"
	"iter"
	"math"
	"strings"
)

// Backlog is the priority queue of a pipeline's waiting jobs: those that are scheduled for later, and those that are
// ready but have no worker yet. A job leaves the backlog when it is handed to the tap, and only then gets its sequence
// number, Job.Number.
//
// A backlog is part of the replicated State and may hold millions of jobs, so it is too large to copy for each log
// entry. It therefore consists of copy-on-write B-trees. A published Backlog is immutable, and shares most of its
// memory with earlier versions. A nil Backlog is empty.
type Backlog struct {
	byID   jobIndex
	byAge  jobIndex // ready jobs, then scheduled ones, each by acceptance time
	ready  jobIndex // jobs that are due, in the order in which they will start
	timers jobIndex // jobs that are scheduled or have a timeout, by deadlineMS

	totalBytes   int64  // the jobs' total size, as it counts against the pipeline's byte limits
	encodedBytes int64  // the jobs' total size when the backlog is serialized
	checksumSum  uint64 // order-independent checksum: the sum of the jobs' checksums
}

// jobIndex is one ordering of the jobs in a Backlog.
type jobIndex = sortedSet[*waitingJob]

// waitingJob is the compact, immutable form of a Job in the backlog. It needs a third of the memory of a Job, and only
// two allocations: the struct and its string.
type waitingJob struct {
	data string // the ID, callback URL and document, concatenated

	enqueueSeq uint64 // arrival order (Job.Ticket)
	readySeq   uint64 // FIFO order within a priority; 0 while the job is scheduled

	acceptedMS, notBeforeMS, timeoutMS int64
	priority, attempt                  int32
	idEnd, callbackEnd                 uint32 // offsets into data
	// nonce is a random number that identifies the submission, to tell its retries from a new submission with the same ID.
	// It is 0 unless the client chose the job's ID.
	nonce        uint32
	allowPartial bool // the job counts as done if it has a result, even if a branch of a fork failed
}

func newWaitingJob(j *Job) *waitingJob {
	return &waitingJob{
		data: j.ID + j.Callback + string(j.Doc), idEnd: uint32(len(j.ID)), callbackEnd: uint32(len(j.ID) + len(j.Callback)),
		enqueueSeq: j.Ticket, acceptedMS: j.AcceptedMS, notBeforeMS: j.AtMS, timeoutMS: j.TimeoutMS,
		priority: j.Priority, attempt: int32(j.Attempt), allowPartial: j.AllowPartial, nonce: j.Nonce,
	}
}

func (w *waitingJob) id() string        { return w.data[:w.idEnd] }
func (w *waitingJob) callback() string  { return w.data[w.idEnd:w.callbackEnd] }
func (w *waitingJob) doc() string       { return w.data[w.callbackEnd:] }
func (w *waitingJob) isScheduled() bool { return w.readySeq == 0 }
func (w *waitingJob) hasTimer() bool    { return w.isScheduled() || w.timeoutMS > 0 }

// accountedBytes returns the size at which the job counts against its pipeline's byte limits. The size must not change
// when the job leaves the backlog, so this must agree with Job.accountedBytes. A Job also has a text for the outcome of
// its callback. That text is empty while the job waits, which explains the last term.
func (w *waitingJob) accountedBytes() int {
	return submissionBytes(w.id(), w.callback(), len(w.doc())) + jsonStringBytes("")
}

// deadlineMS returns when the job's timer fires, in Unix milliseconds: the due time of a scheduled job, or the timeout
// of a ready one.
func (w *waitingJob) deadlineMS() int64 {
	if w.isScheduled() {
		return w.notBeforeMS
	}
	return max(w.acceptedMS, w.notBeforeMS) + w.timeoutMS
}

// metadata returns the job without its document.
func (w *waitingJob) metadata() Job {
	j := Job{
		ID: w.id(), Callback: w.callback(), State: JobAccepted,
		Ticket: w.enqueueSeq, AcceptedMS: w.acceptedMS, AtMS: w.notBeforeMS, TimeoutMS: w.timeoutMS,
		Priority: w.priority, Attempt: int(w.attempt), AllowPartial: w.allowPartial, Nonce: w.nonce,
	}
	if w.isScheduled() {
		j.State = JobScheduled
	}
	return j
}

// toJob returns the complete Job, which gets its own copy of the document. The ID and the callback are cloned too. As
// substrings of w.data, they would keep all of it in memory, including the original document.
func (w *waitingJob) toJob() *Job {
	j := w.metadata()
	j.ID = strings.Clone(j.ID)
	j.Callback = strings.Clone(j.Callback)
	j.Doc = []byte(w.doc())
	return &j
}

func newBacklog() *Backlog {
	return &Backlog{
		byID: newSortedSet(func(a, b *waitingJob) bool { return a.id() < b.id() }),
		byAge: newSortedSet(func(a, b *waitingJob) bool {
			if a.isScheduled() != b.isScheduled() {
				return b.isScheduled()
			}
			return cmp.Or(cmp.Compare(a.acceptedMS, b.acceptedMS), cmp.Compare(a.enqueueSeq, b.enqueueSeq)) < 0
		}),
		ready: newSortedSet(func(a, b *waitingJob) bool {
			return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.readySeq, b.readySeq)) < 0
		}),
		timers: newSortedSet(func(a, b *waitingJob) bool {
			return cmp.Or(cmp.Compare(a.deadlineMS(), b.deadlineMS()), cmp.Compare(a.enqueueSeq, b.enqueueSeq)) < 0
		}),
	}
}

// mutableCopy returns a copy of b that may be modified. It takes constant time.
func (b *Backlog) mutableCopy() *Backlog {
	if b == nil {
		return newBacklog()
	}
	next := *b
	for _, t := range []*jobIndex{&next.byID, &next.byAge, &next.ready, &next.timers} {
		*t = (*t).clone()
	}
	return &next
}

func (b *Backlog) add(w *waitingJob) {
	b.byID.ReplaceOrInsert(w)
	b.byAge.ReplaceOrInsert(w)
	if !w.isScheduled() {
		b.ready.ReplaceOrInsert(w)
	}
	if w.hasTimer() {
		b.timers.ReplaceOrInsert(w)
	}
	b.totalBytes += int64(w.accountedBytes())
	b.encodedBytes += w.encodedSize()
	b.checksumSum += w.checksum()
}

func (b *Backlog) remove(w *waitingJob) {
	b.byID.Delete(w)
	b.byAge.Delete(w)
	if !w.isScheduled() {
		b.ready.Delete(w)
	}
	if w.hasTimer() {
		b.timers.Delete(w)
	}
	b.totalBytes -= int64(w.accountedBytes())
	b.encodedBytes -= w.encodedSize()
	b.checksumSum -= w.checksum()
}

func (b *Backlog) find(id string) *waitingJob {
	if b == nil {
		return nil
	}
	w, _ := b.byID.Get(&waitingJob{data: id, idEnd: uint32(len(id))})
	return w
}

// Has reports whether the backlog contains the job with this ID.
func (b *Backlog) Has(id string) bool { return b.find(id) != nil }

// Len returns the number of jobs, including scheduled ones.
func (b *Backlog) Len() int {
	if b == nil {
		return 0
	}
	return b.byID.Len()
}

// Ready returns the number of jobs that are due and only need a worker.
func (b *Backlog) Ready() int {
	if b == nil {
		return 0
	}
	return b.ready.Len()
}

func (b *Backlog) accountedBytes() int64 {
	if b == nil {
		return 0
	}
	return b.totalBytes
}

// WakeMS returns the next timer deadline: the earliest time, in Unix milliseconds, at which a job becomes due or times
// out. It returns math.MaxInt64 if there is no such time.
func (b *Backlog) WakeMS() int64 {
	if b == nil || b.timers.Len() == 0 {
		return math.MaxInt64
	}
	first, _ := b.timers.Min()
	return first.deadlineMS()
}

// NewestIn yields the jobs in the given state, without their documents, newest first. Jobs are ordered by acceptance
// time, and then by arrival order (Job.Ticket). acceptedMS and enqueueSeq give the position in that order at which to
// start, and newer jobs are skipped.
func (b *Backlog) NewestIn(state JobState, acceptedMS int64, enqueueSeq uint64) iter.Seq[Job] {
	pivot := &waitingJob{acceptedMS: acceptedMS, enqueueSeq: enqueueSeq}
	if state != JobScheduled {
		pivot.readySeq = 1 // any non-zero value places the pivot among the ready jobs
	}
	return func(yield func(Job) bool) {
		if b == nil {
			return
		}
		b.byAge.DescendLessOrEqual(pivot, func(w *waitingJob) bool {
			job := w.metadata()
			return job.State == state && yield(job)
		})
	}
}

// InReadyOrder yields the ready jobs in the order in which they will get their turn to start, without their documents. It
// skips jobs whose priority exceeds maxPriority.
func (b *Backlog) InReadyOrder(maxPriority int32) iter.Seq[Job] {
	return func(yield func(Job) bool) {
		if b != nil {
			b.ready.AscendGreaterOrEqual(&waitingJob{priority: maxPriority}, func(w *waitingJob) bool { return yield(w.metadata()) })
		}
	}
}

func (p *Pipeline) backlog() *Backlog {
	if p.Jobs == nil {
		return nil
	}
	return p.Jobs.Backlog
}
