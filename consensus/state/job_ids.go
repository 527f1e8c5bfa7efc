package state

import (
	"cmp"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/formatversion"
)

// This file deduplicates job submissions for longer than the jobs themselves are stored. A pipeline retains only its
// most recently ended jobs, which are called its history here. When a job is evicted from the history, a small record
// of it stays in JobIDs for a day, so a late repeat of its submission does not run it again.
//
// Only IDs that the submitter chose are remembered, as opposed to randomly generated ones. Job.Nonce tells them apart: it
// is 0 for a generated ID, and otherwise a random number that identifies the submission. All times come from the
// commands in the Raft log, so that all nodes expire the same IDs.

const (
	// kindRememberIDs is the kind of the command that raises the feature version to formatversion.JobIDs.
	kindRememberIDs Kind = "remember_ids"

	// idRetentionMS is how long an ID is remembered after its job has ended: one day.
	idRetentionMS = 24 * 60 * 60 * 1000
	// maxPastJobs is the maximum number of remembered IDs across all pipelines. Each takes about 75 bytes of memory.
	maxPastJobs = 1_000_000
	// maxExpiriesPerEntry limits how many IDs of a pipeline one log entry expires, so that it does not delay later entries.
	maxExpiriesPerEntry = 2048
)

// RememberIDs returns the command that switches on the remembering of IDs, and the command Replace, by raising the
// cluster's feature version.
func RememberIDs() Command { return Command{Version: commandVersion, Kind: kindRememberIDs} }

// RemembersIDs reports whether the cluster has the feature version that RememberIDs enables.
func (s *State) RemembersIDs() bool { return s.FeatureVersion >= formatversion.JobIDs }

// finalStates lists the states that a pastJob can have. The indexes are stored, so the order must not change.
var finalStates = []JobState{JobDone, JobFailed, JobTimedOut, JobCancelled}

// pastJob is the immutable record of a job that has been evicted from the history.
type pastJob struct {
	idHash              uint64
	acceptedMS, endedMS int64  // when the job was accepted and when it ended, in Unix milliseconds
	docHash             uint32 // hash of the submitted document
	nonce               uint32 // random ID of the submission (Job.Nonce)
	attempt             int32
	state               uint8 // index into finalStates
}

func docHash(doc []byte) uint32 { return uint32(xxh3.Hash(doc)) }

func (p *pastJob) isExpired(nowMS int64) bool { return p.endedMS+idRetentionMS <= nowMS }

// JobIDs is the set of remembered IDs of a pipeline. It consists of copy-on-write B-trees: a published JobIDs is
// immutable, and shares most of its memory with earlier versions. A nil JobIDs is empty.
type JobIDs struct {
	byHash, byAge sortedSet[*pastJob]
	// checksumSum is a checksum of the entire set, which is part of the State's hash and encoding. It is the sum of the
	// jobs' checksums, so that it can be updated as jobs are added and removed.
	checksumSum uint64
}

// mutableCopy returns a copy of ids that may be modified. It takes constant time.
func (ids *JobIDs) mutableCopy() *JobIDs {
	if ids == nil {
		return &JobIDs{
			byHash: newSortedSet(func(a, b *pastJob) bool { return a.idHash < b.idHash }),
			byAge: newSortedSet(func(a, b *pastJob) bool {
				return cmp.Or(cmp.Compare(a.endedMS, b.endedMS), cmp.Compare(a.idHash, b.idHash)) < 0
			}),
		}
	}
	return &JobIDs{byHash: ids.byHash.clone(), byAge: ids.byAge.clone(), checksumSum: ids.checksumSum}
}

// add inserts p, replacing an earlier job with the same ID.
func (ids *JobIDs) add(p *pastJob) {
	old, found := ids.byHash.ReplaceOrInsert(p)
	if found {
		ids.byAge.Delete(old)
		ids.checksumSum -= old.checksum()
	}
	ids.byAge.ReplaceOrInsert(p)
	ids.checksumSum += p.checksum()
}

// Len returns the number of IDs.
func (ids *JobIDs) Len() int {
	if ids == nil {
		return 0
	}
	return ids.byHash.Len()
}

// find returns the past job that has the ID of a submitted job. It returns nil if there is none, if it had expired at
// the time of the submission, or if the submitter did not choose the ID.
func (ids *JobIDs) find(submitted *Job) *pastJob {
	if ids == nil || submitted.Nonce == 0 {
		return nil
	}
	p, found := ids.byHash.Get(&pastJob{idHash: xxh3.HashString(submitted.ID)})
	if !found || p.isExpired(submitted.AcceptedMS) {
		return nil
	}
	return p
}

// countExpired returns the number of expired IDs, up to maxExpiriesPerEntry.
func (ids *JobIDs) countExpired(nowMS int64) (count int) {
	if ids == nil {
		return 0
	}
	ids.byAge.Ascend(func(p *pastJob) bool {
		if p.isExpired(nowMS) {
			count++
		}
		return p.isExpired(nowMS) && count < maxExpiriesPerEntry
	})
	return count
}

// withoutOldest returns a copy without the count oldest IDs, or nil if that would be empty.
func (ids *JobIDs) withoutOldest(count int) *JobIDs {
	if count >= ids.Len() {
		return nil
	}
	next := ids.mutableCopy()
	for range count {
		p, _ := next.byAge.DeleteMin()
		next.byHash.Delete(p)
		next.checksumSum -= p.checksum()
	}
	return next
}

// Holder returns the job that already holds the ID of a newly submitted job, or nil if the ID is free. If that job has
// been evicted from the history, the result is a stub built from its pastJob, with neither Doc nor Results.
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
		ID: submitted.ID, Nonce: p.nonce, Attempt: int(p.attempt), State: finalStates[p.state], AcceptedMS: p.acceptedMS, EndedMS: p.endedMS,
	}
}

// addPastJob remembers a job that is being evicted from the history, if its submitter chose the ID.
func (j *Jobs) addPastJob(job *Job) {
	if job.Nonce == 0 {
		return
	}
	j.IDs = j.IDs.mutableCopy()
	j.IDs.add(&pastJob{
		idHash: xxh3.HashString(job.ID), docHash: docHash(job.Doc), nonce: job.Nonce, attempt: int32(job.Attempt),
		state: uint8(max(slices.Index(finalStates, job.State), 0)), acceptedMS: job.AcceptedMS, endedMS: job.EndedMS,
	})
}

// trimIDs evicts expired IDs, and then further ones until all pipelines together have at most limit. For that, it always
// evicts the oldest ID of the pipeline that has the most, so that a busy pipeline cannot push out the few IDs of another.
// The caller must have cloned s.Pipelines.
func (s *State) trimIDs(nowMS int64, limit int) {
	total := 0
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		p.evictIDs(p.jobIDs().countExpired(nowMS))
		total += p.jobIDs().Len()
	}
	for ; total > limit; total-- {
		largest := &s.Pipelines[0]
		for i := range s.Pipelines {
			if s.Pipelines[i].jobIDs().Len() > largest.jobIDs().Len() {
				largest = &s.Pipelines[i]
			}
		}
		largest.evictIDs(1)
	}
}

// evictIDs removes the count oldest IDs, without modifying the previous State.
func (p *Pipeline) evictIDs(count int) {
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
