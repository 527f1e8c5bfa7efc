package kafka

// This file fetches record batches for all partition readers of a tapSession, the Kafka client that a tap's readers
// share on one node. weir sends its own Fetch requests instead of using the consumer of the client library, franz-go.
// With that consumer, backpressure would have to pause a partition, and pausing discards the data that is already fetched.
//
//  1. A reader that has capacity for more data queues a pendingFetch for its partition's leader.
//  2. One goroutine per broker combines all queued fetches into a single Fetch request.
//  3. That goroutine delivers each result to its reader, which releases the bytes once it has consumed them.
//
// A partition under backpressure queues no fetch. So it delays no other partition, and nothing is fetched twice.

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
	// maxPartitionFetchBytes and maxFetchBytes limit a Fetch response, per partition and in total. A broker exceeds
	// them to return a single batch that is larger.
	maxPartitionFetchBytes = 1 << 20
	maxFetchBytes          = 4 << 20
	// maxBufferedBytes is how much fetched data the readers of a session may hold before the session stops fetching.
	maxBufferedBytes = 16 << 20
	// minFetchWait and maxFetchWait bound how long a broker may hold a Fetch request while it waits for records. A fetch
	// that is queued in the meantime is delayed until that request returns. To keep this delay short on a busy broker, a
	// request waits only as long as the time since the broker last returned records.
	minFetchWait = 2 * time.Millisecond
	maxFetchWait = 250 * time.Millisecond
)

// pendingFetch is a reader's request for the batches of its partition from an offset on.
type pendingFetch struct {
	topicMeta     *topicMetadata
	partition     int32
	offset        int64
	returnIfEmpty bool             // deliver a result even if it has no records, instead of fetching again
	result        chan fetchResult // has capacity 1, so that the fetch loop never waits for the reader
	canceled      bool             // protected by tapSession.mu
}

// fetchResult is the outcome of a pendingFetch. The reader that receives it must call releaseBytes for its batches.
type fetchResult struct {
	batches     []byte // complete record batches, still encoded
	nextOffset  int64  // the offset that follows the last batch
	abortedTxns []kmsg.FetchResponseTopicPartitionAbortedTransaction
	err         error
}

// enqueueFetch queues a fetch for the leader of a partition, and starts that broker's fetch loop if it is not running.
func (s *tapSession) enqueueFetch(topic *topicMetadata, partition int32, offset int64, returnIfEmpty bool) *pendingFetch {
	pending := &pendingFetch{topicMeta: topic, partition: partition, offset: offset, returnIfEmpty: returnIfEmpty, result: make(chan fetchResult, 1)}
	broker := topic.leaders[partition].broker
	if broker < 0 { // The partition has no leader.
		pending.result <- fetchResult{err: kerr.LeaderNotAvailable}
		return pending
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	queue, hasLoop := s.fetchQueues[broker]
	s.fetchQueues[broker] = append(queue, pending)
	if !hasLoop {
		s.goroutines.Go(func() { s.runFetchLoop(s.client.Context(), broker) }) // exits on stop, or when its queue is empty
	}
	return pending
}

// cancelFetch withdraws a fetch, and releases its result if that has already been delivered.
func (s *tapSession) cancelFetch(pending *pendingFetch) {
	s.mu.Lock()
	pending.canceled = true
	s.mu.Unlock()
	select {
	case result := <-pending.result:
		s.releaseBytes(len(result.batches))
	default:
	}
}

// releaseBytes records that a reader has finished with fetched data, which may allow fetching to resume.
func (s *tapSession) releaseBytes(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bufferedBytes -= bytes; s.bufferedBytes < maxBufferedBytes && s.bufferFreed != nil {
		close(s.bufferFreed)
		s.bufferFreed = nil
	}
}

// runFetchLoop fetches from a broker for as long as readers are waiting for it.
func (s *tapSession) runFetchLoop(ctx context.Context, broker int32) {
	for lastDataAt := time.Now(); ; {
		fetches := s.dequeueFetches(ctx, broker)
		if len(fetches) == 0 {
			return
		}
		results, err := s.sendFetch(ctx, broker, fetches, min(max(time.Since(lastDataAt), minFetchWait), maxFetchWait))
		if s.deliverResults(broker, fetches, results, err) {
			lastDataAt = time.Now()
		}
	}
}

// dequeueFetches waits until the session buffers less than maxBufferedBytes, and returns the fetches for the broker's
// next request. If it returns none, the fetch loop must exit.
//
// A topic gets a new UUID when it is deleted and recreated. sendFetch names only one UUID, so fetches with another one
// stay in the queue.
func (s *tapSession) dequeueFetches(ctx context.Context, broker int32) (fetches []*pendingFetch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.bufferedBytes >= maxBufferedBytes && ctx.Err() == nil {
		if s.bufferFreed == nil {
			s.bufferFreed = make(chan struct{})
		}
		bufferFreed := s.bufferFreed
		s.mu.Unlock()
		_ = wait.For(ctx, bufferFreed)
		s.mu.Lock()
	}
	var deferred []*pendingFetch
	for _, pending := range s.fetchQueues[broker] {
		switch {
		case pending.canceled || ctx.Err() != nil: // Drop the fetch.
		case len(fetches) > 0 && pending.topicMeta.uuid != fetches[0].topicMeta.uuid:
			deferred = append(deferred, pending)
		default:
			fetches = append(fetches, pending)
		}
	}
	if s.fetchQueues[broker] = deferred; len(fetches) == 0 {
		delete(s.fetchQueues, broker)
	}
	return fetches
}

// sendFetch sends one Fetch request to a broker, and returns the results by partition.
func (s *tapSession) sendFetch(ctx context.Context, broker int32, fetches []*pendingFetch, maxWait time.Duration) (map[int32]fetchResult, error) {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes, req.IsolationLevel = int32(maxWait.Milliseconds()), 1, maxFetchBytes, readCommitted
	// Session epoch -1 disables Kafka's incremental fetch sessions, which are unrelated to tapSession.
	req.SessionEpoch, req.Topics = -1, []kmsg.FetchRequestTopic{{Topic: s.tap.topic, TopicID: fetches[0].topicMeta.uuid}}
	for _, pending := range fetches {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = pending.partition, pending.offset, maxPartitionFetchBytes
		p.CurrentLeaderEpoch = pending.topicMeta.leaders[pending.partition].leaderEpoch
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	resp, err := req.RequestWith(ctx, s.client.Broker(int(broker)))
	if err != nil {
		return nil, err
	}
	results := make(map[int32]fetchResult, len(fetches))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			result := fetchResult{abortedTxns: p.AbortedTransactions, err: kerr.ErrorForCode(p.ErrorCode)}
			if result.err == nil {
				result.batches, result.nextOffset = trimPartialBatch(p.RecordBatches)
			}
			if len(fetches) > 1 { // Without a copy, one slow reader would keep the entire response in memory.
				result.batches = bytes.Clone(result.batches)
			}
			results[p.Partition] = result
		}
	}
	return results, kerr.ErrorForCode(resp.ErrorCode)
}

// deliverResults sends each result to its reader, and reports whether any had records.
//
// Fetches that got no records go to the front of the next request. A broker returns a batch that exceeds the size limits
// only for the first partition that has data, so a partition with such a batch could otherwise be passed over forever.
func (s *tapSession) deliverResults(broker int32, fetches []*pendingFetch, results map[int32]fetchResult, err error) (gotData bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var requeued []*pendingFetch
	for _, pending := range fetches {
		result := results[pending.partition]
		switch {
		case pending.canceled:
			continue
		case err != nil:
			result = fetchResult{err: err}
		// The topic was deleted and recreated since the fetch was queued, which shows in topicID, a 64-bit digest of its UUID. The
		// broker may not notice, because older Fetch versions identify the topic only by name.
		case pending.topicMeta.topicID() != s.topicID:
			result = fetchResult{err: kerr.InconsistentTopicID}
		case result.err == nil && len(result.batches) == 0 && !pending.returnIfEmpty:
			requeued = append(requeued, pending)
			continue
		}
		s.bufferedBytes += len(result.batches)
		gotData = gotData || len(result.batches) > 0
		pending.result <- result
	}
	s.fetchQueues[broker] = slices.Concat(requeued, s.fetchQueues[broker])
	return gotData
}

// Byte positions in the header of a record batch (see "Record Batch" in Kafka's documentation). Before version 0.11,
// Kafka had "message sets" instead of batches, and those have the same layout up to the magic byte.
const (
	batchLengthPos          = 8
	batchLengthEnd          = 12
	batchMagicPos           = 16
	batchLastOffsetDeltaPos = 23
	batchHeaderBytes        = 61
)

// peekBatch returns the size of the batch at the start of b, and the Kafka offset that follows that batch. It returns
// zeros if b does not start with a complete batch.
func peekBatch(b []byte) (size int, nextOffset int64) {
	if len(b) <= batchMagicPos {
		return 0, 0
	}
	size = batchLengthEnd + int(int32(binary.BigEndian.Uint32(b[batchLengthPos:])))
	if size <= batchMagicPos || size > len(b) {
		return 0, 0
	}
	// The first field is an offset. In a message set it is that of the last message. In a record batch it is that of the
	// first, so the distance to the last one must be added.
	nextOffset = int64(binary.BigEndian.Uint64(b)) + 1
	if b[batchMagicPos] >= 2 && size >= batchHeaderBytes { // Magic 2 is the record batch format of Kafka 0.11 and later.
		nextOffset += int64(int32(binary.BigEndian.Uint32(b[batchLastOffsetDeltaPos:])))
	}
	return size, nextOffset
}

// trimPartialBatch removes the incomplete batch with which a Fetch response may end. It also returns the offset that
// follows the complete batches.
func trimPartialBatch(b []byte) (complete []byte, nextOffset int64) {
	for end := 0; ; {
		size, after := peekBatch(b[end:])
		if size == 0 {
			return b[:end], nextOffset
		}
		end, nextOffset = end+size, after
	}
}
