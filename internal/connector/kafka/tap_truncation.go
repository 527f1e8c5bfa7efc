package kafka

// This file detects log truncation. A new partition leader may lack the last records of the old leader, and then
// assigns their offsets to other records. Offsets alone do not reveal that, but leader epochs do (KIP-320). So a
// position stores the leader epoch of the last batch read, and a reader asks a later leader where that epoch ended.

import (
	"context"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// batchEpochPlusOne returns the leader epoch of the batch at the start of b in the form that a position stores: the
// epoch plus one, or 0 if it is unknown.
func batchEpochPlusOne(b []byte) int32 {
	if b[batchMagicPos] < 2 { // The formats before magic 2 have no leader epoch.
		return 0
	}
	return max(int32(binary.BigEndian.Uint32(b[batchLengthEnd:]))+1, 0) // In a batch header, the epoch follows the length field.
}

// validEndOffset returns the offset at which a reader at pos can safely continue. That is pos.offset, unless a new
// leader has truncated the log below it. The result is then the first offset whose record was lost.
func (s *tapSession) validEndOffset(ctx context.Context, topic *topicMetadata, partition int32, pos partitionPosition) (int64, error) {
	p := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	p.Partition = partition
	p.LeaderEpoch = pos.epochPlusOne - 1
	p.CurrentLeaderEpoch = topic.leaders[partition].leaderEpoch
	// There is nothing to ask if the position has no epoch, or if no later leader has been elected since.
	if pos.epochPlusOne == 0 || p.CurrentLeaderEpoch <= p.LeaderEpoch {
		return pos.offset, nil
	}
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1 // identifies the sender as a consumer
	req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: s.tap.topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{p}}}
	resp, err := requestWithTimeout[*kmsg.OffsetForLeaderEpochResponse](ctx, s.client, req)
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, errIncompleteResponse
	}
	result := resp.Topics[0].Partitions[0]
	if result.EndOffset < 0 || result.LeaderEpoch > p.LeaderEpoch { // The leader has no record of that epoch.
		result.EndOffset = pos.offset
	}
	return min(result.EndOffset, pos.offset), kerr.ErrorForCode(result.ErrorCode)
}

// applyMetadata switches the reader to new topic metadata, and reports whether the partition still holds all records
// that were read from it. If it does not, the reader rewinds. The records that it reads from there on belong to a new
// generation, so their IDs differ from those of the lost records.
func (r *partitionReader) applyMetadata(ctx context.Context, topic *topicMetadata) (positionValid bool, err error) {
	r.topicMeta = topic
	// If the topic was deleted and recreated, verifyTopicID rewinds the reader to its earliest offset and returns false.
	if !r.verifyTopicID() {
		return false, nil
	}
	validOffset, err := r.session.validEndOffset(ctx, topic, r.partition, r.pos)
	if err != nil || validOffset == r.pos.offset {
		return err == nil, err
	}
	r.tap.cfg.Log.Warn("a new leader has truncated the partition: records that were read are no longer in it",
		"topic", r.tap.topic, "partition", r.partition, "position", r.pos.offset, "continues_at", validOffset)
	r.pos.rewind(validOffset)
	return false, nil
}
