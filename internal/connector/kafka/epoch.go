package kafka

// A new leader may lack the last records of the old one, and gives their offsets to other records. Only leader epochs show that (KIP-320).

import (
	"context"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// epochOf returns the epoch for the marks within the batch at the start of b.
func epochOf(b []byte) int32 {
	if b[magicAt] < 2 {
		return 0
	}
	return max(int32(binary.BigEndian.Uint32(b[lengthEnd:]))+1, 0)
}

// validUpTo returns the offset up to which a partition still has what was read before a mark.
func (s *session) validUpTo(ctx context.Context, topic *metadata, partition int32, at mark) (int64, error) {
	p := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	p.Partition = partition
	p.LeaderEpoch = at.epoch - 1
	p.CurrentLeaderEpoch = topic.leaders[partition].epoch
	if at.epoch == 0 || p.CurrentLeaderEpoch <= p.LeaderEpoch {
		return at.offset, nil
	}
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1 // a consumer
	req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: s.tap.topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{p}}}
	answer, err := ask[*kmsg.OffsetForLeaderEpochResponse](ctx, s.client, req)
	if err != nil {
		return 0, err
	}
	if len(answer.Topics) != 1 || len(answer.Topics[0].Partitions) != 1 {
		return 0, errUnanswered
	}
	got := answer.Topics[0].Partitions[0]
	if got.EndOffset < 0 || got.LeaderEpoch > p.LeaderEpoch { // The leader knows nothing of that epoch.
		got.EndOffset = at.offset
	}
	return min(got.EndOffset, at.offset), kerr.ErrorForCode(got.ErrorCode)
}

// adopt takes new metadata, and reports whether the partition still has what was read. If it does not, the generation ends.
func (r *reader) adopt(ctx context.Context, topic *metadata) (same bool, err error) {
	r.topic = topic
	if !r.sameTopic() {
		return false, nil
	}
	valid, err := r.session.validUpTo(ctx, topic, r.partition, r.at)
	if err != nil || valid == r.at.offset {
		return err == nil, err
	}
	r.tap.cfg.Log.Warn("a new leader has truncated the partition: records that were read are no longer in it",
		"topic", r.tap.topic, "partition", r.partition, "position", r.at.offset, "continues_at", valid)
	r.at.rewind(valid)
	return false, nil
}
