package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/connector/badinput"
	"weir/internal/connector/text"
	"weir/internal/record/brokermsg"
	"weir/stream"
)

const (
	// maxGapOffsets is the longest run of offsets without records that a reader steps through one by one, which takes
	// about a tenth of a second. It skips a longer run by starting a new generation.
	maxGapOffsets = 1 << 20
	// noEndOffset is the endOffset of a reader that follows its partition forever.
	noEndOffset = math.MaxInt64
	// absentPartitionPollInterval is how often a reader checks for a partition that its topic no longer has.
	absentPartitionPollInterval = 5 * time.Second
	// maxRefetches is how many times a corrupt batch is fetched again before it counts as bad input. The corruption may
	// have happened in transit.
	maxRefetches = 2
)

// partitionReader is the stream.Reader for one Kafka partition.
//
// weir gives each result of Next a sequence number, and sinks use those numbers to detect duplicates. A record must
// therefore get the same number every time it is read, even if compaction or retention has removed earlier records. To
// use up a number without a record, Next returns stream.ErrGap. Such a result is called a gap.
//
//  1. The first result of a generation is a gap, called the start marker. Its position holds the starting offset. Once
//     that position is stored, the setting "from: latest" means the same offset after a restart.
//  2. Every later number stands for one offset. An offset without a record is a gap.
//  3. If the numbering cannot continue, as after a truncation, the reader ends the generation: it waits until all its
//     records are acked and returns stream.ErrReset. A new reader then numbers from the beginning.
//
// That describes a reader whose pos.framing is 0, for which each Kafka value is a record of its own. If pos.framing is
// greater, the reader groups values into blocks, whose size limit it encodes. Each number then stands for one block.
type partitionReader struct {
	tap       *Tap
	session   *tapSession // the Kafka client that the tap's readers on this node share
	partition int32

	pos                 partitionPosition // the position after the last result of Next
	hasPosition         bool              // pos is known
	startMarkerReturned bool              // the gap that starts the generation has been returned
	resumesGeneration   bool              // an earlier reader started this generation
	endOffset           int64             // records at or after this offset are not read
	topicMeta           *topicMetadata    // nil until initialize has loaded it

	inflightFetch *pendingFetch // the fetch in flight, or nil
	decoder       batchDecoder
	records       []*kgo.Record // the records of the current batch from pos on
	decodedUpTo   int64         // offsets from pos up to this one have been decoded; any of them that records lacks is a gap

	// emitLease is held while this reader has locked tap.emitMu, which it does for a limited time and number of records. The
	// tap's readers take turns in this way because a sink syncs to disk whenever the partition of its records changes.
	emitLease emitLease
	refetches int // how many times the batch at the current offset has been fetched again

	// The buffers in this group back the results of Next, and are reused by every call.
	encodedPos     []byte
	blockBody      []byte
	messagesHeader []byte // the value of the record header that describes the Kafka messages in a block
	header         map[string]string
	warnedTrim     bool // the warning about a trimmed key or header has been logged

	generationAcked     chan struct{} // signaled when the last position of the generation is acked
	reportedCommitError bool          // Next has returned that error, so Close need not
}

// Next returns the record at the next offset, or the next block. It returns stream.ErrGap if there is no record there.
func (r *partitionReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		nextOffset := r.decodedUpTo
		if len(r.records) > 0 {
			nextOffset = r.records[0].Offset
		}
		var err error
		switch {
		case r.pos.endsGeneration:
			r.releaseBuffers()
			return stream.Out{}, nil, r.awaitGenerationAcked(ctx)
		case !r.startMarkerReturned && r.hasPosition && r.pos.offset >= 0:
			r.startMarkerReturned = true
			return r.gapResult()
		case r.topicMeta == nil:
			err = r.initialize(ctx)
		case r.pos.offset >= r.endOffset:
			r.releaseBuffers()
			return stream.Out{}, nil, io.EOF
		case r.pos.framing > 0 && r.decodedUpTo > r.pos.offset && r.decoder.fetchedBytes > 0:
			return r.nextBlock(ctx)
		case min(nextOffset, r.endOffset)-r.pos.offset > maxGapOffsets, r.pos.framing > 0 && nextOffset > r.pos.offset:
			// Skip the missing offsets by starting a new generation after them. Either they are too many to step through, or the
			// reader returns blocks, which would not get the same numbers as when those offsets had records.
			r.pos.offset, r.pos.endsGeneration = min(nextOffset, r.endOffset), true
		case nextOffset > r.pos.offset:
			r.pos.offset++
			return r.gapResult()
		case len(r.records) > 0:
			return r.nextRecord(ctx)
		case len(r.decoder.undecoded) > 0 && r.pos.framing > 0 && r.resumesGeneration && !hasEveryOffset(r.decoder.undecoded, r.pos.offset):
			// Records were removed from the batch, so its blocks could differ from those of the earlier reader.
			r.pos.endsGeneration = true
		case len(r.decoder.undecoded) > 0:
			err = r.decodeNextBatch(ctx)
		default:
			err = r.fetchBatches(ctx)
		}
		if err != nil {
			return stream.Out{}, nil, err
		}
		if r.pos.endsGeneration {
			return r.gapResult()
		}
	}
}

// gapResult returns the current position without a record.
func (r *partitionReader) gapResult() (stream.Out, stream.Position, error) {
	r.encodedPos = r.pos.appendTo(r.encodedPos[:0])
	return stream.Out{}, r.encodedPos, stream.ErrGap
}

// nextRecord converts and returns the next record of the current batch.
func (r *partitionReader) nextRecord(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := r.emitLease.acquireForRecord(ctx, r.tap.emitMu); err != nil {
		return stream.Out{}, nil, err
	}
	out, convertErr := r.convertRecord(r.records[0])
	if convertErr != nil {
		if err := r.skipBadInput(ctx, convertErr, r.records[0].Value); err != nil {
			return out, nil, err
		}
	}
	r.records = r.records[1:]
	r.pos.offset++
	if convertErr != nil {
		return r.gapResult()
	}
	r.encodedPos = r.pos.appendTo(r.encodedPos[:0])
	if r.tap.cfg.SkipBlank && jsonl.IsBlank(out.Body) && !(r.tap.cfg.Tombstones && brokermsg.IsTombstone(out.Body, out.Header)) {
		return stream.Out{}, r.encodedPos, stream.ErrGone // The blank value is skipped. Like ErrGap, ErrGone uses up a sequence number.
	}
	return out, r.encodedPos, nil
}

// skipBadInput stores and reports the unreadable input at the current offset, so that the caller can skip it. value is nil
// for a corrupt batch. If the tap is bounded ("until: end" in the pipeline file), it returns an error that stops the run instead.
func (r *partitionReader) skipBadInput(ctx context.Context, cause error, value []byte) error {
	cause = fmt.Errorf("%s, partition %d, offset %d: %w", r.tap.errorPrefix, r.partition, r.pos.offset, cause)
	if r.tap.cfg.UntilEnd {
		return text.BadDataErrorf("%v", cause)
	}
	return badinput.Report(ctx, cause, value)
}

// decodeNextBatch decodes the next fetched batch. If the batch is corrupt, it discards the fetched data so that it is
// fetched again, up to maxRefetches times.
func (r *partitionReader) decodeNextBatch(ctx context.Context) (err error) {
	batch := r.decoder.undecoded
	_, nextOffset := peekBatch(batch)
	r.records, r.decodedUpTo, err = r.decoder.decodeNext(r.pos.offset, r.session.decompressor)
	switch {
	case errors.Is(err, kgo.ErrMaxDecompress):
		err = fmt.Errorf("its batch has more than %d bytes", maxBatchBytes)
	case err != nil && r.refetches < maxRefetches:
		r.refetches++
		r.decoder.undecoded = nil
		return wait.Sleep(ctx, minRetryDelay)
	}
	if nextOffset > r.pos.offset {
		r.refetches = 0
		r.pos.epochPlusOne = batchEpochPlusOne(batch) // the batch's Kafka leader epoch plus one, so that 0 means unknown
	}
	if err != nil {
		r.decodedUpTo = nextOffset
		return r.skipBadInput(ctx, err, nil)
	}
	return nil
}

// initialize does the setup that needs the brokers. Before the generation's start marker has been returned, it finds
// the starting offset. After that, it validates the position and, for a bounded tap, finds the end offset.
func (r *partitionReader) initialize(ctx context.Context) error {
	defer stream.Starved(ctx)()           // Until this function returns, the role's statistics count the reader as waiting for input.
	since := time.Now().Add(-time.Second) // Readers that are opened together share one metadata response.
	return r.tap.retryTransient(ctx, r.partition, func() error {
		topic, err := r.awaitPartition(ctx, since)
		if err == nil && r.hasPosition && !r.pos.belongsTo(topic) { // The cached metadata may be older than the position.
			topic, err = r.awaitPartition(ctx, time.Now())
		}
		if since = time.Now(); err != nil || int(r.partition) >= len(topic.leaders) {
			return err
		}
		if !r.startMarkerReturned {
			return r.resolveStart(ctx, topic)
		}
		// applyMetadata switches to the new metadata. If the partition no longer holds what was read, it ends the generation.
		if positionValid, err := r.applyMetadata(ctx, topic); !positionValid || !r.tap.cfg.UntilEnd {
			return err
		}
		if r.endOffset, err = r.session.lookupOffset(ctx, r.partition, offsetEnd); err != nil {
			return err
		}
		r.tap.mu.Lock()
		r.tap.endOffsets[r.partition] = r.endOffset
		r.tap.mu.Unlock()
		if r.pos.offset > r.endOffset {
			return r.handleOutOfRange(ctx)
		}
		return nil
	})
}

// resolveStart determines the offset at which a new generation starts.
func (r *partitionReader) resolveStart(ctx context.Context, topic *topicMetadata) (err error) {
	pos := partitionPosition{framing: r.pos.framing, initialPartitions: r.pos.initialPartitions, topicID: topic.topicID()}
	if r.hasPosition { // The position holds offsetStart, which the previous generation left to mean "the earliest offset".
		pos.offset, err = r.session.lookupOffset(ctx, r.partition, offsetStart)
	} else {
		pos, err = r.session.initialPosition(ctx, r.partition, topic)
	}
	// Committing the starting offset reveals a missing permission before any output that the next run would repeat.
	if err == nil && r.tap.cfg.NeedsCommits {
		r.session.recordAck(r.partition, pos)
		r.session.commitPending(ctx)
		err = r.checkCommits()
	}
	if err == nil {
		r.pos, r.hasPosition = pos, true
	}
	return err
}

// awaitPartition returns metadata that was requested no earlier than since and includes the reader's partition. If the
// topic was recreated with fewer partitions, it waits for the partition to appear. For a bounded tap it ends the reader
// instead, and returns the metadata without the partition.
func (r *partitionReader) awaitPartition(ctx context.Context, since time.Time) (*topicMetadata, error) {
	for first := true; ; first = false {
		now := time.Now()
		topic, err := r.session.metadataSince(ctx, since)
		switch {
		case err != nil || int(r.partition) < len(topic.leaders):
			return topic, err
		case !first && r.tap.cfg.UntilEnd:
			r.topicMeta, r.endOffset = topic, math.MinInt64 // With this end offset, Next returns io.EOF.
			return topic, nil
		case !first:
			r.tap.setWaitReason(r.partition, nil)
			if err := wait.Sleep(ctx, absentPartitionPollInterval); err != nil {
				return nil, err
			}
		}
		since = now
	}
}

// verifyTopicID reports whether the topic is still the one that was read so far. If it was deleted and recreated,
// verifyTopicID ends the generation, and the next one starts at the earliest offset.
func (r *partitionReader) verifyTopicID() bool {
	if r.pos.belongsTo(r.topicMeta) {
		r.pos.topicID = cmp.Or(r.pos.topicID, r.topicMeta.topicID())
		return true
	}
	r.tap.cfg.Log.Warn("the topic was deleted and created again: it is read from the beginning", "topic", r.tap.topic, "partition", r.partition)
	r.pos.rewind(offsetStart)
	return false
}

// fetchBatches waits for more batches, passes them to the decoder, and prefetches the ones after them. It may also return
// nil without any batches, after it has found that retention has removed the next offsets, or has ended the generation.
func (r *partitionReader) fetchBatches(ctx context.Context) error {
	defer stream.Starved(ctx)() // Until this function returns, the role's statistics count the reader as waiting for input.
	r.emitLease.release(r.tap.emitMu)
	r.session.releaseBytes(r.decoder.fetchedBytes)
	r.decoder.reset(fetchResult{})
	r.records = nil
	if err := r.checkCommits(); err != nil {
		return err
	}
	var failedAt time.Time
	return r.tap.retryTransient(ctx, r.partition, func() (err error) {
		defer func() { failedAt = time.Now() }()
		if !failedAt.IsZero() {
			topic, err := r.awaitPartition(ctx, failedAt)
			if err != nil || r.pos.offset >= r.endOffset {
				return err
			}
			if positionValid, err := r.applyMetadata(ctx, topic); !positionValid {
				return err
			}
		}
		result, err := r.awaitFetch(ctx, !failedAt.IsZero()) // A retry accepts an empty result, which shows that the broker is back.
		switch {
		case errors.Is(err, kerr.OffsetOutOfRange):
			return r.handleOutOfRange(ctx)
		case err != nil:
			return err
		case len(result.batches) > 0 && result.nextOffset <= r.pos.offset:
			r.session.releaseBytes(len(result.batches))
			return errIncompleteResponse
		}
		if r.decoder.reset(result); len(result.batches) > 0 && result.nextOffset < r.endOffset {
			r.inflightFetch = r.session.enqueueFetch(r.topicMeta, r.partition, result.nextOffset, false) // false: keep fetching until there are records
		}
		return nil
	})
}

// awaitFetch returns the fetch result for the reader's current offset. If that takes long, the reader frees its record
// pool, so that an idle partition holds no memory for records.
func (r *partitionReader) awaitFetch(ctx context.Context, returnIfEmpty bool) (fetchResult, error) {
	if r.inflightFetch != nil && r.inflightFetch.offset != r.pos.offset {
		r.session.cancelFetch(r.inflightFetch)
		r.inflightFetch = nil
	}
	if r.inflightFetch == nil {
		r.inflightFetch = r.session.enqueueFetch(r.topicMeta, r.partition, r.pos.offset, returnIfEmpty)
	}
	for idle := time.After(maxFetchWait); ; {
		select {
		case result := <-r.inflightFetch.result:
			r.inflightFetch = nil
			return result, result.err
		case <-idle:
			r.decoder.recordPool = nil
		case <-ctx.Done():
			return fetchResult{}, context.Cause(ctx)
		}
	}
}

// handleOutOfRange recovers when the partition does not contain the reader's offset. It skips offsets that retention
// has removed, and starts over if the partition ends before the position. It fetches fresh metadata first, because the
// cached metadata may be outdated.
func (r *partitionReader) handleOutOfRange(ctx context.Context) error {
	topic, err := r.awaitPartition(ctx, time.Now())
	if err != nil || int(r.partition) >= len(topic.leaders) {
		return err
	}
	if positionValid, err := r.applyMetadata(ctx, topic); !positionValid {
		return err
	}
	start, err := r.session.lookupOffset(ctx, r.partition, offsetStart)
	if err != nil {
		return err
	}
	if r.pos.offset < start {
		r.tap.cfg.Log.Warn("retention has removed records before they were read", "topic", r.tap.topic, "partition", r.partition,
			"offsets", start-r.pos.offset, "from", r.pos.offset, "goes_on_at", start)
		r.decodedUpTo = start
		r.pos.epochPlusOne = 0
		return nil
	}
	end, err := r.session.lookupOffset(ctx, r.partition, offsetHighWatermark)
	switch {
	case err != nil:
		return err
	case r.pos.offset > end:
		r.tap.cfg.Log.Warn("the partition ends before its position, so it was truncated or created again: it is read from the beginning",
			"topic", r.tap.topic, "partition", r.partition, "position", r.pos.offset, "end", end)
		r.pos.rewind(offsetStart)
	case r.pos.offset < r.endOffset:
		return kerr.OffsetOutOfRange
	}
	return nil
}

// awaitGenerationAcked waits until all records of the generation are acked, so that none is delivered again. It then
// returns the reset error that ends the generation.
func (r *partitionReader) awaitGenerationAcked(ctx context.Context) error {
	if err := wait.For(ctx, r.generationAcked); err != nil {
		return err
	}
	return generationResetError(r.pos.offset)
}

// Done receives the outcome of a single record. It does nothing, because the reader needs only the cumulative position
// that Acked receives.
func (r *partitionReader) Done(stream.Position, error) {}

// Acked implements stream.AckedReader.
func (r *partitionReader) Acked(position stream.Position) {
	if pos, ok := parsePosition(position); ok {
		if r.session.recordAck(r.partition, pos); pos.endsGeneration {
			wait.Notify(r.generationAcked)
		}
	}
}

// Browse tells the reader that it is used by "weir run --dry", which previews the input and acks nothing. The generation
// then ends without waiting for acks.
func (r *partitionReader) Browse() { wait.Notify(r.generationAcked) }

// ReadHistory implements stream.HistoryReader. The read history of a Kafka partition is simply its last position.
func (r *partitionReader) ReadHistory(ctx context.Context, position stream.Position, _ bool) ([]byte, error) {
	return r.tap.ReadHistory(ctx, "", nil, position)
}

// releaseBuffers frees everything that the reader has fetched. The readers of a session share a limit on fetched bytes,
// so a finished reader that kept its buffers could block the others. That could deadlock, because a downstream role may
// need their records before it acks those of this reader.
func (r *partitionReader) releaseBuffers() {
	r.emitLease.release(r.tap.emitMu)
	if r.inflightFetch != nil {
		r.session.cancelFetch(r.inflightFetch)
	}
	r.session.releaseBytes(r.decoder.fetchedBytes)
	r.inflightFetch, r.decoder, r.records, r.blockBody = nil, batchDecoder{}, nil, nil
}

// Close commits the acked offset, and releases the shared session.
func (r *partitionReader) Close() error {
	r.releaseBuffers()
	r.session.commitAndForgetPartition(r.partition)
	r.tap.releaseSession()
	if r.reportedCommitError {
		return nil
	}
	return r.checkCommits()
}

// checkCommits returns the error that stops the run because its progress cannot be committed, or nil.
func (r *partitionReader) checkCommits() error {
	if err := r.session.commitRejection.Load(); err != nil {
		r.reportedCommitError = true
		return *err
	}
	return nil
}
