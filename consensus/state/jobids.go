package state

import (
	"cmp"
	"slices"

	"github.com/zeebo/xxh3"
)

// An ID that a submitter chose outlives its job's place in the history, so a late repeat of the submit runs nothing. Only a Job with a
// Nonce is remembered. All times come from commands.

const (
	// rulesIDs is the first version of the rules that has Job.Nonce, Jobs.IDs and Replace.
	rulesIDs = 5

	kindRememberIDs Kind = "remember_ids"

	// idKeptMS is how long an ID is remembered after its job has ended: a day.
	idKeptMS = 24 * 60 * 60 * 1000
	// idsMax is how many IDs all pipelines remember together. Each takes about 75 bytes of memory.
	idsMax = 1_000_000
	// expiriesMax is how many IDs of a pipeline expire in one entry, so that it does not hold up others.
	expiriesMax = 2048
)

// RememberIDs raises the rules for IDs that are remembered and jobs that are replaced, so all nodes must know NewestRules.
func RememberIDs() Command { return Command{Version: commandVersion, Kind: kindRememberIDs} }

// RemembersIDs reports whether the rules are those of RememberIDs.
func (s *State) RemembersIDs() bool { return s.Rules >= rulesIDs }

// endStates are the states that a pastJob can have. Their indexes are stored.
var endStates = []JobState{JobDone, JobFailed, JobTimedOut, JobCancelled}

// pastJob is what stays of a job that has left the history. It is immutable.
type pastJob struct {
	key                 uint64 // the hash of the ID
	acceptedMS, endedMS int64
	docHash             uint32
	nonce               uint32
	attempt             int32
	state               uint8 // an index of endStates
}

func docHash(doc []byte) uint32 { return uint32(xxh3.Hash(doc)) }

func (p *pastJob) expired(nowMS int64) bool { return p.endedMS+idKeptMS <= nowMS }

// JobIDs holds the IDs of jobs that have left the history. It is immutable, and shares most of its memory with earlier versions.
// A nil JobIDs is empty.
type JobIDs struct {
	byKey, byAge sortedSet[*pastJob]
	sum          uint64 // of their checksums
}

// edit returns a copy that may be changed, in constant time.
func (ids *JobIDs) edit() *JobIDs {
	if ids == nil {
		return &JobIDs{
			byKey: newSortedSet(func(a, b *pastJob) bool { return a.key < b.key }),
			byAge: newSortedSet(func(a, b *pastJob) bool {
				return cmp.Or(cmp.Compare(a.endedMS, b.endedMS), cmp.Compare(a.key, b.key)) < 0
			}),
		}
	}
	return &JobIDs{byKey: ids.byKey.clone(), byAge: ids.byAge.clone(), sum: ids.sum}
}

// add takes the place of an earlier job with that ID.
func (ids *JobIDs) add(p *pastJob) {
	old, found := ids.byKey.ReplaceOrInsert(p)
	if found {
		ids.byAge.Delete(old)
		ids.sum -= old.checksum()
	}
	ids.byAge.ReplaceOrInsert(p)
	ids.sum += p.checksum()
}

// Len returns the number of IDs.
func (ids *JobIDs) Len() int {
	if ids == nil {
		return 0
	}
	return ids.byKey.Len()
}

// find returns the past job whose ID a submitted one has, or nil.
func (ids *JobIDs) find(submitted *Job) *pastJob {
	if ids == nil || submitted.Nonce == 0 {
		return nil
	}
	p, found := ids.byKey.Get(&pastJob{key: xxh3.HashString(submitted.ID)})
	if !found || p.expired(submitted.AcceptedMS) {
		return nil
	}
	return p
}

// countExpired returns how many IDs have expired, up to expiriesMax.
func (ids *JobIDs) countExpired(nowMS int64) (count int) {
	if ids == nil {
		return 0
	}
	ids.byAge.Ascend(func(p *pastJob) bool {
		if p.expired(nowMS) {
			count++
		}
		return p.expired(nowMS) && count < expiriesMax
	})
	return count
}

// withoutOldest returns a copy that lacks so many IDs.
func (ids *JobIDs) withoutOldest(count int) *JobIDs {
	if count >= ids.Len() {
		return nil
	}
	next := ids.edit()
	for range count {
		p, _ := next.byAge.DeleteMin()
		next.byKey.Delete(p)
		next.sum -= p.checksum()
	}
	return next
}

// Holder returns the job that has the ID of a submitted one, or nil. One that has left the history has no Doc, and no results.
func (j *Jobs) Holder(submitted *Job) *Job {
	job := j.Find(submitted.ID)
	if job != nil || j == nil {
		return job
	}
	p := j.IDs.find(submitted)
	if p == nil {
		return nil
	}
	return &Job{
		ID: submitted.ID, Nonce: p.nonce, Attempt: int(p.attempt), State: endStates[p.state], AcceptedMS: p.acceptedMS, EndedMS: p.endedMS,
	}
}

// rememberID keeps the ID of a job that leaves the history, if its submitter chose it.
func (j *Jobs) rememberID(job *Job) {
	if job.Nonce == 0 {
		return
	}
	j.IDs = j.IDs.edit()
	j.IDs.add(&pastJob{
		key: xxh3.HashString(job.ID), docHash: docHash(job.Doc), nonce: job.Nonce, attempt: int32(job.Attempt),
		state: uint8(max(slices.Index(endStates, job.State), 0)), acceptedMS: job.AcceptedMS, endedMS: job.EndedMS,
	})
}

// trimIDs forgets the IDs that have expired. Beyond the limit, the pipeline with the most loses its oldest, so a busy pipeline does not
// push out the few IDs of another. The caller has copied s.Pipelines.
func (s *State) trimIDs(nowMS int64, limit int) {
	total := 0
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		p.forgetIDs(p.jobIDs().countExpired(nowMS))
		total += p.jobIDs().Len()
	}
	for ; total > limit; total-- {
		most := &s.Pipelines[0]
		for i := range s.Pipelines {
			if s.Pipelines[i].jobIDs().Len() > most.jobIDs().Len() {
				most = &s.Pipelines[i]
			}
		}
		most.forgetIDs(1)
	}
}

// forgetIDs drops so many of the oldest IDs. The previous State keeps them.
func (p *Pipeline) forgetIDs(count int) {
	if count == 0 {
		return
	}
	p.Jobs = new(*p.Jobs)
	p.Jobs.IDs = p.Jobs.IDs.withoutOldest(count)
}

func (p *Pipeline) jobIDs() *JobIDs {
	if p.Jobs == nil {
		return nil
	}
	return p.Jobs.IDs
}
