package state

import (
	"iter"
	"slices"

	"github.com/zeebo/xxh3"
)

// Each submit looks for its IDs among up to 10,000 ended jobs. Jobs.endedTags lets it skip nearly all of them unread.

// tag is a hash of a job's ID.
type tag uint16

func tagOf(id string) tag { return tag(xxh3.HashString(id)) }

// editEnded copies the ended jobs, with room for so many more.
func (j *Jobs) editEnded(more int) {
	j.Ended = cloneWithRoom(j.Ended, more)
	j.endedTags = cloneWithRoom(j.endedTags, more)
	j.Calling = slices.Clone(j.Calling)
	j.droppedBytes = 0
}

// cloneWithRoom keeps nil, which JSON and so the hashes tell from an empty list.
func cloneWithRoom[T any](list []T, more int) []T {
	if list == nil {
		return nil
	}
	return append(make([]T, 0, len(list)+more), list...)
}

// addEnded appends a job to Ended. The caller has copied that.
func (j *Jobs) addEnded(job *Job) {
	j.Ended = append(j.Ended, job)
	j.endedTags = append(j.endedTags, tagOf(job.ID))
	j.endedBytes += job.bytes()
	j.EndedMS = job.EndedMS
}

// retag computes endedTags anew.
func (j *Jobs) retag() {
	j.endedTags = nil
	for _, job := range j.Ended {
		j.endedTags = append(j.endedTags, tagOf(job.ID))
	}
}

// endedLike yields the jobs of Ended that may have the ID of a wanted one, the oldest first.
func (j *Jobs) endedLike(wanted []Job) iter.Seq[*Job] {
	if len(j.endedTags) != len(j.Ended) { // Another package has made these Jobs.
		return slices.Values(j.Ended)
	}
	return func(yield func(*Job) bool) {
		var set [1 << 16 / 8]byte
		for i := range wanted {
			t := tagOf(wanted[i].ID)
			set[t/8] |= 1 << (t % 8)
		}
		for i, t := range j.endedTags {
			if set[t/8]&(1<<(t%8)) != 0 && !yield(j.Ended[i]) {
				return
			}
		}
	}
}
