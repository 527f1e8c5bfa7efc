package endpoint

import (
	"errors"
	"slices"
	"sync"
	"time"

	"weir/stream"
)

const (
	// fewMax is how many records may fail in a row before the endpoint seems to fail them all. So it is also the most that become
	// dead letters because an endpoint has begun to refuse everything.
	fewMax = 8
	// suspectsMax is how many failed requests a judge remembers: as many as the senders of four nodes keep.
	suspectsMax = 1 << 14
)

// AmbiguousError is an outcome that may be the fault of the endpoint or of the record. The times count from the record's first such
// outcome, and say when it is to blame.
type AmbiguousError struct {
	Err    error
	Pause  time.Duration // before the next try, where that is no attempt
	Proven time.Duration // the endpoint has taken a request that began after that outcome
	Alone  time.Duration // nothing came after it, and few records fail; twice that for the only record that the endpoint ever got
	Ever   time.Duration // in any case; 0: never
	Stands bool          // while many records fail so, no others are tried
}

func (d *AmbiguousError) Error() string { return d.Err.Error() }

// ExitCode is that of a stream.Retry.
func (d *AmbiguousError) ExitCode() int { return 75 }

// BlameTracker tells the records that an endpoint refuses from an endpoint that refuses all. It goes by the order in which requests began,
// since a slow success may end long after the endpoint has broken. The zero value is ready, and safe for concurrent use.
type BlameTracker struct {
	mu       sync.Mutex
	begun    uint64   // requests; each has its number, from 1
	taken    uint64   // the highest number of one that succeeded
	row      []uint64 // the highest numbers above taken at which records failed first, ascending; one more than fewMax at most
	suspects map[request]suspect
}

// request names a record, or a part of it.
type request struct {
	id   stream.ID
	part string
}

// suspect says when a request failed first.
type suspect struct {
	since time.Time
	begun uint64 // requests by then
}

// TrackedRequest is a request that has begun.
type TrackedRequest struct {
	request
	number uint64
	again  bool // it has failed before
}

// Start notes that a request for a part of a record begins.
func (j *BlameTracker) Start(id stream.ID, part string) TrackedRequest {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.begun++
	_, again := j.suspects[request{id, part}]
	return TrackedRequest{request{id, part}, j.begun, again}
}

// guilty is a Doubtful that is the fault of its record.
type guilty struct {
	error
	sure bool // else only since nothing speaks against it
}

// Finish notes how a request has ended, and returns what that means. Only a *Doubtful changes: it is a stream.Poison where its
// record is to blame at its last attempt, a stream.Doubt while the endpoint seems to work, and else no attempt.
func (j *BlameTracker) Finish(t TrackedRequest, last bool, err error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	d, doubtful := errors.AsType[*AmbiguousError](err)
	if !doubtful {
		if err == nil {
			j.taken = max(j.taken, t.number)
			j.row = slices.DeleteFunc(j.row, func(n uint64) bool { return n < j.taken })
		}
		if err == nil || stream.IsPoison(err) {
			delete(j.suspects, t.request)
		}
		return err
	}
	s, why := j.suspect(t), errors.New(err.Error()) // with what the caller has added, and without its exit code
	waited := time.Since(s.since)
	works := j.taken > 0 && len(j.row) <= fewMax
	sure := j.taken > s.begun && waited >= d.Proven || d.Ever > 0 && waited >= d.Ever
	blamed := sure || works && waited >= d.Alone || len(j.row) == 1 && waited >= 2*d.Alone
	switch {
	case blamed && last:
		delete(j.suspects, t.request)
		return stream.Poison(&guilty{why, sure})
	case blamed, works, j.taken > s.begun:
		return stream.Doubt(d.Pause, why)
	case d.Stands && len(j.row) > fewMax:
		return stream.Retry(0, why)
	}
	return stream.Defer(d.Pause, why)
}

// suspect returns when a request failed first. The caller has mu.
func (j *BlameTracker) suspect(t TrackedRequest) suspect {
	s, known := j.suspects[t.request]
	if known {
		return s
	}
	if j.suspects == nil {
		j.suspects = make(map[request]suspect)
	}
	if len(j.suspects) == suspectsMax {
		for other := range j.suspects { // any: it waits anew
			delete(j.suspects, other)
			break
		}
	}
	s = suspect{time.Now(), j.begun}
	j.suspects[t.request] = s
	if t.number > j.taken {
		at, _ := slices.BinarySearch(j.row, t.number)
		if j.row = slices.Insert(j.row, at, t.number); len(j.row) > fewMax+1 {
			j.row = slices.Delete(j.row, 0, 1)
		}
	}
	return s
}
