package kafka

import (
	"cmp"
	"context"
	"time"

	"weir/stream"
)

// offsetRangesTTL is how long offsetRanges are cached, so that one query serves the lag of all partitions.
const offsetRangesTTL = 500 * time.Millisecond

// offsetRanges holds the start and end offsets of all partitions of a topic.
type offsetRanges struct {
	topicMeta    *topicMetadata
	starts, ends map[int32]int64 // by partition
	err          error           // why a partition is missing from starts or ends
	fetchedAt    time.Time
}

// Lag implements stream.LagTap. It reports how far the acked position is from the end of the partition, for status
// output. Like Kafka's own tools it subtracts offsets, so it also counts gaps, such as those that compaction leaves.
func (t *Tap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	lag := stream.Lag{Unit: stream.LagOffsets}
	n, err := t.parsePartition(partition)
	if err != nil {
		return lag, err
	}
	ranges := t.recentOffsetRanges(ctx)
	start, hasStart := ranges.starts[n]
	end, hasEnd := ranges.ends[n]
	switch {
	case ranges.topicMeta != nil && int(n) >= len(ranges.topicMeta.leaders): // leaders has one element for each partition.
		return lag, nil // The topic no longer has this partition.
	case !hasStart || !hasEnd:
		return lag, t.classifyError(ranges.err)
	}
	pos, ok := parsePosition(acked)
	if !ok { // Nothing is acked yet, so measure from where the partition would start.
		if err := t.withSession(func(s *tapSession) (err error) { pos, err = s.initialPosition(ctx, n, ranges.topicMeta); return err }); err != nil {
			return lag, t.classifyError(err)
		}
	}
	if !pos.belongsTo(ranges.topicMeta) { // The position is in a deleted topic with the same name, so all records are unread.
		pos.offset = start
	}
	if t.cfg.UntilEnd { // A bounded tap stops at the end offset that the partition had when it was opened.
		t.mu.Lock()
		if endAtOpen, ok := t.endOffsets[n]; ok {
			end = endAtOpen
		}
		t.mu.Unlock()
		lag.Total = max(end-start, 0) // all offsets to read, acked or not
	}
	lag.Behind = max(end-max(pos.offset, start), 0) // the offsets that are not acked yet
	return lag, nil
}

// recentOffsetRanges returns offset ranges that are at most offsetRangesTTL old, and queries the brokers if necessary.
func (t *Tap) recentOffsetRanges(ctx context.Context) *offsetRanges {
	t.mu.Lock()
	ranges := t.cachedRanges
	t.mu.Unlock()
	if ranges != nil && time.Since(ranges.fetchedAt) < offsetRangesTTL {
		return ranges
	}
	ranges = new(offsetRanges)
	ranges.err = t.withSession(func(s *tapSession) (err error) {
		if ranges.topicMeta, err = s.metadataSince(ctx, time.Now().Add(-offsetRangesTTL)); err != nil {
			return err
		}
		partitions := make([]int32, len(ranges.topicMeta.leaders))
		for i := range partitions {
			partitions[i] = int32(i)
		}
		var startErr error
		ranges.starts, startErr = listOffsets(ctx, s.client, t.topic, offsetStart, partitions...)
		ranges.ends, err = listOffsets(ctx, s.client, t.topic, offsetEnd, partitions...)
		return cmp.Or(err, startErr)
	})
	ranges.fetchedAt = time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cachedRanges = ranges
	return ranges
}
