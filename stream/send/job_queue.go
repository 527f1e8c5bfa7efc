package send

import (
	"slices"
	"sort"
)

// A jobKey identifies the records of one job, which all descend from one source record.
type jobKey struct {
	Source, Gen, Seq uint64
	Priority         int32
}

// A jobQueue holds the records of several jobs. The job with the highest priority goes first, and jobs of equal priority take
// turns. It is not safe for concurrent use. The zero value is empty.
type jobQueue[Record any] struct {
	records map[jobKey][]Record
	turns   []jobKey // the keys of records, by falling priority, and then in the order of their next turn
	count   int
}

// Len returns the number of records.
func (q *jobQueue[Record]) Len() int { return q.count }

// HasFannedOut reports whether some job has several records in the queue.
func (q *jobQueue[Record]) HasFannedOut() bool { return q.count > len(q.turns) }

// Push adds a record after the others of its job.
func (q *jobQueue[Record]) Push(key jobKey, r Record) {
	if q.records == nil {
		q.records = make(map[jobKey][]Record)
	}
	if len(q.records[key]) == 0 {
		q.addTurn(key)
	}
	q.records[key] = append(q.records[key], r)
	q.count++
}

func (q *jobQueue[Record]) addTurn(key jobKey) {
	i := sort.Search(len(q.turns), func(i int) bool { return q.turns[i].Priority < key.Priority })
	q.turns = slices.Insert(q.turns, i, key)
}

// SendInTurn removes one record after another, for as long as send accepts them.
func (q *jobQueue[Record]) SendInTurn(send func(*Record) bool) {
	for q.count > 0 {
		key := q.turns[0]
		records := q.records[key]
		if !send(&records[0]) {
			return
		}
		clear(records[:1])
		q.turns, q.count = q.turns[1:], q.count-1
		if len(records) == 1 {
			delete(q.records, key)
		} else {
			q.records[key] = records[1:]
			q.addTurn(key)
		}
	}
}

// RemoveAll empties the queue, and returns its records.
func (q *jobQueue[Record]) RemoveAll() (all []Record) {
	q.SendInTurn(func(r *Record) bool {
		all = append(all, *r)
		return true
	})
	return all
}
