package kafka

// The offsets of the consumer group. The tap is no member of it, since weir assigns the partitions.

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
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
	// widthNote precedes mark.width in the metadata of an offset, by which a run without positions recognises a later partition.
	widthNote = "weir-partitions="
)

// offset is how far a partition is acked, and what the group has of that.
type offset struct {
	acked     mark
	committed mark
	when      time.Time
}

// groupOffsets returns what the group has of some partitions. If topics is nil, it returns all.
func (t *Tap) groupOffsets(ctx context.Context, client *kgo.Client, topics []kmsg.OffsetFetchRequestTopic) (*kmsg.OffsetFetchResponse, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = t.cfg.Group
	req.Topics = topics
	answer, err := ask[*kmsg.OffsetFetchResponse](ctx, client, req)
	if err != nil {
		return nil, err
	}
	return answer, kerr.ErrorForCode(answer.ErrorCode)
}

// committed returns the group's offset of a partition; below 0: it has none. The epoch is that of a mark. The tap also learns how many
// partitions the topic had when the group began.
func (s *session) committed(ctx context.Context, partition int32) (offset int64, epoch int32, _ error) {
	if s.tap.cfg.Group == "" {
		return -1, 0, nil
	}
	partitions := slices.Compact([]int32{0, partition})
	answer, err := s.tap.groupOffsets(ctx, s.client, []kmsg.OffsetFetchRequestTopic{{Topic: s.tap.topic, Partitions: partitions}})
	if errors.Is(err, kerr.GroupIDNotFound) {
		return -1, 0, nil
	} else if err != nil {
		return 0, 0, err
	}
	err = errUnanswered
	for _, t := range answer.Topics {
		for _, p := range t.Partitions {
			s.tap.noteWidth(p.Metadata)
			if p.Partition == partition {
				offset = p.Offset
				epoch = p.LeaderEpoch + 1
				err = kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return offset, epoch, err
}

// noteWidth reads the metadata of an offset, which may be of any other consumer.
func (t *Tap) noteWidth(metadata *string) {
	if metadata == nil {
		return
	}
	digits, ours := strings.CutPrefix(*metadata, widthNote)
	width, err := strconv.ParseUint(digits, 10, 16)
	if ours && err == nil && width > 0 {
		t.narrow(int(width))
	}
}

// committedTopics returns the topics in which the group has an offset.
func (t *Tap) committedTopics(ctx context.Context) (topics []string, _ error) {
	var answer *kmsg.OffsetFetchResponse
	err := t.with(func(s *session) (err error) {
		answer, err = t.groupOffsets(ctx, s.client, nil)
		return err
	})
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for _, topic := range answer.Topics {
		if slices.ContainsFunc(topic.Partitions, func(p kmsg.OffsetFetchResponseTopicPartition) bool { return p.Offset >= 0 }) {
			topics = append(topics, topic.Topic)
		}
	}
	return topics, nil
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
		p.Partition, p.Offset, p.Metadata = partition, at.offset, new(widthNote+strconv.Itoa(int(at.width)))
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
