package state

import (
	"iter"
	"slices"

	"github.com/zeebo/xxh3"
)

// The history (Jobs.Ended) lists a pipeline's most recently ended jobs. Every submission must search it for duplicate
// IDs, and it holds up to 10,000 jobs. To make that cheap, the parallel slice Jobs.endedHashes holds a 16-bit hash of
// each ID, which lets a search skip nearly all jobs without reading them.

// maxEvictedFailures limits Jobs.EvictedFailures. The limit is more than a message lists, and takes about 30 KiB.
const maxEvictedFailures = 100

// idHash is a short hash of a job ID.
type idHash uint16

func hashID(id string) idHash { return idHash(xxh3.HashString(id)) }

// cloneHistory prepares the history for modification, by cloning the slices that it shares with the previous State. It
// reserves capacity for extraJobs further jobs. It also clones j.PendingCallbacks, which holds the jobs that were dropped
// from the history before the HTTP callback that reports their result was made.
func (j *Jobs) cloneHistory(extraJobs int) {
	j.Ended = cloneWithCapacity(j.Ended, extraJobs)
	j.endedHashes = cloneWithCapacity(j.endedHashes, extraJobs)
	j.PendingCallbacks = slices.Clone(j.PendingCallbacks)
	// evictedBytes is the size of the dropped jobs that the backing array of j.Ended still refers to. The clone has none.
	j.evictedBytes = 0
}

// cloneWithCapacity clones list, with capacity for extra more elements. It preserves nil, because nodes compare their
// States by a hash of the JSON encoding, in which nil differs from an empty list.
func cloneWithCapacity[T any](list []T, extra int) []T {
	if list == nil {
		return nil
	}
	return append(make([]T, 0, len(list)+extra), list...)
}

// appendToHistory adds an ended job to the history. The caller must have called cloneHistory.
func (j *Jobs) appendToHistory(job *Job) {
	j.Ended = append(j.Ended, job)
	j.endedHashes = append(j.endedHashes, hashID(job.ID))
	j.endedBytes += job.accountedBytes() // the total counts against the history's size limit
	j.EndedMS = job.EndedMS
}

// EvictedFailures returns the most recent jobs that failed or timed out and have since left the history, oldest first,
// without their documents and outcomes. A poll of the history alone can miss a failure, because one log entry may both
// end a job and evict it.
//
// The list is not part of a snapshot, so it covers only the entries that this node has applied itself.
func (j *Jobs) EvictedFailures() []*Job { return j.evictedFailures }

// recordIfFailed adds a job that leaves the history to EvictedFailures, if it has failed or timed out.
func (j *Jobs) recordIfFailed(job *Job) {
	if job.State != JobFailed && job.State != JobTimedOut {
		return
	}
	newest := j.evictedFailures[max(0, len(j.evictedFailures)+1-maxEvictedFailures):]
	summary := &Job{ID: job.ID, Attempt: job.Attempt, State: job.State, AcceptedMS: job.AcceptedMS, EndedMS: job.EndedMS}
	j.evictedFailures = append(slices.Clip(newest), summary) // Clip forces a copy, because the previous State shares the array.
}

// rehashHistory rebuilds j.endedHashes from j.Ended.
func (j *Jobs) rehashHistory() {
	j.endedHashes = nil
	for _, job := range j.Ended {
		j.endedHashes = append(j.endedHashes, hashID(job.ID))
	}
}

// historyCandidates yields, oldest first, the ended jobs that may have the ID of one of the wanted jobs. It can yield
// false positives, so the caller must compare the IDs.
func (j *Jobs) historyCandidates(wanted []Job) iter.Seq[*Job] {
	// Another package that builds a Jobs cannot set the unexported endedHashes. Every job is then a candidate.
	if len(j.endedHashes) != len(j.Ended) {
		return slices.Values(j.Ended)
	}
	return func(yield func(*Job) bool) {
		var bitmap [1 << 16 / 8]byte // one bit for each possible idHash
		for i := range wanted {
			h := hashID(wanted[i].ID)
			bitmap[h/8] |= 1 << (h % 8)
		}
		for i, h := range j.endedHashes {
			if bitmap[h/8]&(1<<(h%8)) != 0 && !yield(j.Ended[i]) {
				return
			}
		}
	}
}
