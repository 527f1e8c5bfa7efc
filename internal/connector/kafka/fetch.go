package kafka

// Fetching. A reader asks for more when it has room, and one request to a broker serves all readers that wait for it. So a partition
// under backpressure holds up no other, and nothing is fetched twice.

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/base/wait"
)

const (
	// partitionBytes and fetchBytes limit an answer, for each partition and for all. A broker exceeds them for one batch that is larger.
	partitionBytes = 1 << 20
	fetchBytes     = 4 << 20
	// heldBytesMax is how much the readers of a session may hold before it stops fetching.
	heldBytesMax = 16 << 20
	// pollMin and pollMax bound how long a broker may wait for records. Readers that come meanwhile wait too, so a poll is only as long
	// as the time since the broker last had records.
	pollMin = 2 * time.Millisecond
	pollMax = 250 * time.Millisecond
)

// want is a reader's request for the batches from an offset on.
type want struct {
	topic     *metadata
	partition int32
	offset    int64
	eager     bool         // an answer without records is wanted too
	answer    chan fetched // of length 1, so that nobody waits for the reader
	dropped   bool         // the session's mu guards it
}

// fetched is the answer to a want. Its reader frees it.
type fetched struct {
	batches []byte // whole ones
	next    int64  // the offset after them
	aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction
	err     error
}

// post asks the leader of a partition for batches.
func (s *session) post(topic *metadata, partition int32, offset int64, eager bool) *want {
	w := &want{topic: topic, partition: partition, offset: offset, eager: eager, answer: make(chan fetched, 1)}
	broker := topic.leaders[partition].broker
	if broker < 0 {
		w.answer <- fetched{err: kerr.LeaderNotAvailable}
		return w
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	queue, served := s.queues[broker]
	s.queues[broker] = append(queue, w)
	if !served {
		s.goroutines.Go(func() { s.serve(s.client.Context(), broker) }) // ended by stop, or when nobody waits
	}
	return w
}

// drop takes a want back.
func (s *session) drop(w *want) {
	s.mu.Lock()
	w.dropped = true
	s.mu.Unlock()
	select {
	case f := <-w.answer:
		s.free(len(f.batches))
	default:
	}
}

// free says that a reader has finished so many bytes.
func (s *session) free(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held -= bytes; s.held < heldBytesMax && s.room != nil {
		close(s.room)
		s.room = nil
	}
}

// serve fetches from a broker while readers wait for it.
func (s *session) serve(ctx context.Context, broker int32) {
	for fed := time.Now(); ; {
		wants := s.take(ctx, broker)
		if len(wants) == 0 {
			return
		}
		answers, err := s.fetch(ctx, broker, wants, min(max(time.Since(fed), pollMin), pollMax))
		if s.deliver(broker, wants, answers, err) {
			fed = time.Now()
		}
	}
}

// take waits for room, and returns the wants of a broker for one request; none: its goroutine must end.
func (s *session) take(ctx context.Context, broker int32) (wants []*want) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.held >= heldBytesMax && ctx.Err() == nil {
		if s.room == nil {
			s.room = make(chan struct{})
		}
		room := s.room
		s.mu.Unlock()
		_ = wait.For(ctx, room)
		s.mu.Lock()
	}
	var later []*want
	for _, w := range s.queues[broker] {
		switch {
		case w.dropped || ctx.Err() != nil:
		case len(wants) > 0 && w.topic.uuid != wants[0].topic.uuid:
			later = append(later, w)
		default:
			wants = append(wants, w)
		}
	}
	if s.queues[broker] = later; len(wants) == 0 {
		delete(s.queues, broker)
	}
	return wants
}

// fetch makes one request, and returns its answers by partition.
func (s *session) fetch(ctx context.Context, broker int32, wants []*want, poll time.Duration) (map[int32]fetched, error) {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes, req.IsolationLevel = int32(poll.Milliseconds()), 1, fetchBytes, readCommitted
	req.SessionEpoch, req.Topics = -1, []kmsg.FetchRequestTopic{{Topic: s.tap.topic, TopicID: wants[0].topic.uuid}}
	for _, w := range wants {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = w.partition, w.offset, partitionBytes
		p.CurrentLeaderEpoch = w.topic.leaders[w.partition].epoch
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	answer, err := req.RequestWith(ctx, s.client.Broker(int(broker)))
	if err != nil {
		return nil, err
	}
	answers := make(map[int32]fetched, len(wants))
	for _, t := range answer.Topics {
		for _, p := range t.Partitions {
			f := fetched{aborted: p.AbortedTransactions, err: kerr.ErrorForCode(p.ErrorCode)}
			if f.err == nil {
				f.batches, f.next = wholeBatches(p.RecordBatches)
			}
			if len(wants) > 1 { // else a slow reader would keep the memory of all
				f.batches = bytes.Clone(f.batches)
			}
			answers[p.Partition] = f
		}
	}
	return answers, kerr.ErrorForCode(answer.ErrorCode)
}

// deliver answers wants, and reports whether there were records. Wants without any go first in the next request: a broker gives a
// batch above the limits only to the first partition that has one.
func (s *session) deliver(broker int32, wants []*want, answers map[int32]fetched, err error) (fed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var again []*want
	for _, w := range wants {
		f := answers[w.partition]
		switch {
		case w.dropped:
			continue
		case err != nil:
			f = fetched{err: err}
		case w.topic.id() != s.id: // older versions of the request have only the name of the topic
			f = fetched{err: kerr.InconsistentTopicID}
		case f.err == nil && len(f.batches) == 0 && !w.eager:
			again = append(again, w)
			continue
		}
		s.held += len(f.batches)
		fed = fed || len(f.batches) > 0
		w.answer <- f
	}
	s.queues[broker] = slices.Concat(again, s.queues[broker])
	return fed
}

// The places in the head of a batch (Kafka's documentation, "Record Batch"). The older message sets begin alike.
const (
	lengthAt    = 8
	lengthEnd   = 12
	magicAt     = 16
	lastDeltaAt = 23
	batchHead   = 61
)

// firstBatch returns the size of the batch at the start of b, and the offset after it; 0: b has no whole one.
func firstBatch(b []byte) (size int, next int64) {
	if len(b) <= magicAt {
		return 0, 0
	}
	size = lengthEnd + int(int32(binary.BigEndian.Uint32(b[lengthAt:])))
	if size <= magicAt || size > len(b) {
		return 0, 0
	}
	next = int64(binary.BigEndian.Uint64(b)) + 1 // a message set has the offset of its last message
	if b[magicAt] >= 2 && size >= batchHead {
		next += int64(int32(binary.BigEndian.Uint32(b[lastDeltaAt:])))
	}
	return size, next
}

// wholeBatches cuts off the part of a batch that an answer may end with. It also returns the offset after the others.
func wholeBatches(b []byte) (whole []byte, next int64) {
	for end := 0; ; {
		size, after := firstBatch(b[end:])
		if size == 0 {
			return b[:end], next
		}
		end, next = end+size, after
	}
}
