package state

import (
	"iter"
	"slices"

	"github.com/zeebo/xxh3"
)

// The history (Jobs.Ended) lists a pipeline's most recently ended jobs. Every submission must search it for duplicate
// IDs, and it holds up to 10,000 jobs. To make that cheap, the parallel slice Jobs.endedHashes holds a 16-bit hash of
// each ID, which lets a search skip nearly all jobs without reading them.

// idHash is a short hash of a job ID.
type idHash uint16

func hashID(id string) idHash { return idHash(xxh3.HashString(id)) }

// cloneHistory prepares the history for modification, by cloning the slices that it shares with the previous State. It
// reserves capacity for extraJobs further jobs. It also clones j.Calling, which holds the jobs that were dropped from the
// history before the HTTP callback that reports their result was made.
func (j *Jobs) cloneHistory(extraJobs int) {
	j.Ended = cloneWithCapacity(j.Ended, extraJobs)
	j.endedHashes = cloneWithCapacity(j.endedHashes, extraJobs)
	j.Calling = slices.Clone(j.Calling)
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
