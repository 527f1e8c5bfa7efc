package worker

import (
	"context"
	"sync"

	"weir/stream"
)

// A program that stays may keep state for each key. So all records of a key go to one process, and other records to any that has room.

// queueOf returns the queue of the processes that may get a record.
func (s *resident) queueOf(r *stream.Record) chan job {
	if r.KeySlot == 0 {
		return s.jobs
	}
	return s.keyed[r.KeySlot%len(s.keyed)]
}

// handle gives each process its share of the records, all at the same time.
func (s *resident) handle(ctx context.Context, records []stream.Record, b batch) error {
	first := s.queueOf(&records[0])
	same := 1
	for same < len(records) && s.queueOf(&records[same]) == first {
		same++
	}
	if same == len(records) {
		return s.submit(ctx, first, records, b)
	}
	shares := make(map[chan job]share)
	for i := range records {
		queue := s.queueOf(&records[i])
		sh := shares[queue]
		shares[queue] = share{of: b, records: append(sh.records, records[i]), places: append(sh.places, i)}
	}
	var group sync.WaitGroup
	for queue, sh := range shares {
		group.Go(func() { _ = s.submit(ctx, queue, sh.records, sh) }) // It fails only when ctx is done.
	}
	group.Wait()
	return context.Cause(ctx)
}

// share is the records of a batch that go into one queue.
type share struct {
	of      batch
	records []stream.Record
	places  []int // in the batch
}

func (s share) To(i int) stream.Emitter { return s.of.To(s.places[i]) }

func (s share) Nack(i int, err error) { s.of.Nack(s.places[i], err) }
