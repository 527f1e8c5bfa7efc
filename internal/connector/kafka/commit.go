package kafka

// The offsets of the consumer group. The tap is no member of it, since weir assigns the partitions.

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/base/wait"
)

const (
	// commitEvery is the time between two commits.
	commitEvery = time.Second
	// commitAgain is when an offset is committed though it has not changed. Brokers forget the offsets of a group without members some
	// days after their commit.
	commitAgain = 10 * time.Minute
	// commitLast is how long a reader that closes waits for its commit: less than the 5 s after which weir up kills a node.
	commitLast = 3 * time.Second
)

// offset is how far a partition is acked, and what the group has of that.
type offset struct {
	acked     mark
	committed mark
	when      time.Time
}

// committed returns the group's offset of a partition; below 0: it has none. The epoch is that of a mark.
func (s *session) committed(ctx context.Context, partition int32) (offset int64, epoch int32, _ error) {
	if s.tap.cfg.Group == "" {
		return -1, 0, nil
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.Topics = s.tap.cfg.Group, []kmsg.OffsetFetchRequestTopic{{Topic: s.tap.topic, Partitions: []int32{partition}}}
	answer, err := ask[*kmsg.OffsetFetchResponse](ctx, s.client, req)
	if err == nil {
		err = kerr.ErrorForCode(answer.ErrorCode)
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		return -1, 0, nil
	} else if err != nil {
		return 0, 0, err
	}
	for _, t := range answer.Topics {
		for _, p := range t.Partitions {
			if p.Partition == partition {
				return p.Offset, p.LeaderEpoch + 1, kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return 0, 0, errUnanswered
}

// acked notes what is to be committed.
func (s *session) acked(partition int32, at mark) {
	if s.tap.cfg.Group == "" || s.tap.cfg.NoCommit || at.offset < 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.offsets[partition] == nil {
		s.offsets[partition] = new(offset)
	}
	s.offsets[partition].acked = at
}

// commitAlways commits until ctx is done.
func (s *session) commitAlways(ctx context.Context) {
	for wait.Sleep(ctx, commitEvery) == nil {
		s.commit(ctx)
	}
}

// leave commits for the last time for a partition, which another node may read from now on.
func (s *session) leave(partition int32) {
	ctx, cancel := context.WithTimeout(s.client.Context(), commitLast)
	defer cancel()
	s.commit(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.offsets, partition)
}

// commit gives the group the offsets that it lacks. A failure is only a warning, since the cluster has the positions.
func (s *session) commit(ctx context.Context) {
	if s.committing.take(ctx) != nil {
		return
	}
	defer s.committing.give()
	due := make(map[int32]mark)
	s.mu.Lock()
	for partition, o := range s.offsets {
		ofTopic := o.acked.id == s.id || o.acked.id == 0 || s.id == 0
		if ofTopic && (o.acked != o.committed || time.Since(o.when) > commitAgain) {
			due[partition] = o.acked
		}
	}
	s.mu.Unlock()
	if len(due) == 0 {
		return
	}
	complaint := ""
	switch err := s.send(ctx, due); {
	case hasMembers(err):
		complaint = "other consumers are members of the group: give the tap a group of its own"
	case err != nil && s.client.Context().Err() == nil:
		complaint = s.tap.explain(err).Error()
	}
	if complaint != "" && s.complaint == "" {
		s.tap.cfg.Log.Warn("offsets are not committed to the group", "group", s.tap.cfg.Group, "topic", s.tap.topic, "err", complaint)
	}
	s.complaint = complaint
}

// send commits offsets, and notes those that the group has taken.
func (s *session) send(ctx context.Context, due map[int32]mark) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Topics = s.tap.cfg.Group, []kmsg.OffsetCommitRequestTopic{{Topic: s.tap.topic}}
	for partition, at := range due {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset, p.Metadata = partition, at.offset, new(string)
		p.LeaderEpoch = at.epoch - 1
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	answer, err := ask[*kmsg.OffsetCommitResponse](ctx, s.client, req)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range answer.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				err = kerr.ErrorForCode(p.ErrorCode)
			} else if o := s.offsets[p.Partition]; o != nil {
				o.committed, o.when = due[p.Partition], time.Now()
			}
		}
	}
	return err
}
