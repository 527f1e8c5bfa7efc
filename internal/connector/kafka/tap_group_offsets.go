package kafka

// This file reads and commits the offsets of a consumer group. The tap never joins the group, because weir assigns
// partitions to nodes itself. weir also stores its own positions, so the group's offset determines only where a
// partition starts when weir has no position for it.

import (
	"context"
	"errors"
	"fmt"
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
	// commitInterval is the time between two commits.
	commitInterval = time.Second
	// recommitInterval is how often an offset is committed even though it has not changed. Brokers expire the offsets
	// of a group without members a few days after they were committed.
	recommitInterval = 10 * time.Minute
	// finalCommitTimeout is how long a closing reader waits for its commit. It is shorter than the 5 s after which
	// `weir up` kills a node.
	finalCommitTimeout = 3 * time.Second
	// partitionCountPrefix begins the metadata string of a committed offset. It is followed by the initial partition count:
	// the number of partitions that the topic had when the tap first saw it. A partition that was added later has only new
	// records, so the tap reads it from its start even with `from: latest`. The metadata lets a run of weir recognize such a
	// partition when it has no stored positions of its own.
	partitionCountPrefix = "weir-partitions="
)

// commitProgress tracks how far a partition has been acked, and how much of that has been committed to the group.
type commitProgress struct {
	acked       partitionPosition
	committed   partitionPosition
	committedAt time.Time
}

// fetchGroupOffsets returns the group's offsets for the given partitions, or for all partitions if topics is nil.
func (t *Tap) fetchGroupOffsets(ctx context.Context, client *kgo.Client, topics []kmsg.OffsetFetchRequestTopic) (*kmsg.OffsetFetchResponse, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = t.cfg.Group
	req.Topics = topics
	resp, err := requestWithTimeout[*kmsg.OffsetFetchResponse](ctx, client, req)
	if err != nil {
		return nil, err
	}
	return resp, kerr.ErrorForCode(resp.ErrorCode)
}

// fetchCommittedOffset returns the group's offset for a partition, which is negative if the group has none. It also
// returns the leader epoch of that offset, plus one so that 0 stands for an unknown epoch. As a side effect, the tap
// records the initial partition count from the offset's metadata.
//
// The receiver s holds the Kafka client that all partition readers of a tap share on one node.
func (s *tapSession) fetchCommittedOffset(ctx context.Context, partition int32) (offset int64, epochPlusOne int32, _ error) {
	if s.tap.cfg.Group == "" {
		return -1, 0, nil
	}
	// A newly added partition has no committed offset, and so no metadata. Fetch partition 0 too, for its metadata.
	partitions := slices.Compact([]int32{0, partition})
	resp, err := s.tap.fetchGroupOffsets(ctx, s.client, []kmsg.OffsetFetchRequestTopic{{Topic: s.tap.topic, Partitions: partitions}})
	if errors.Is(err, kerr.GroupIDNotFound) {
		return -1, 0, nil
	} else if err != nil {
		return 0, 0, err
	}
	err = errIncompleteResponse
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			s.tap.observeOffsetMetadata(p.Metadata)
			if p.Partition == partition {
				offset = p.Offset
				epochPlusOne = p.LeaderEpoch + 1
				err = kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return offset, epochPlusOne, err
}

// warnOfInheritedGroup warns if the group has had members, which give it a protocol type. Kafka expires the offsets of such a
// group by the time since its last member left, however recent the commits are (KIP-211).
func (s *tapSession) warnOfInheritedGroup(ctx context.Context) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{s.tap.cfg.Group}
	resp, err := requestWithTimeout[*kmsg.DescribeGroupsResponse](ctx, s.client, req)
	if err != nil {
		s.tap.cfg.Log.Info("the brokers do not report whether the group has had members", "group", s.tap.cfg.Group, "err", err)
	} else if len(resp.Groups) == 1 && resp.Groups[0].ProtocolType != "" {
		s.tap.cfg.Log.Warn("the group has had other consumers, so Kafka deletes its offsets once offsets.retention.minutes have passed "+
			"since the last one left, despite weir's commits", "group", s.tap.cfg.Group,
			"remedy", "copy its offsets to a new group, or keep one --data-dir")
	}
}

// observeOffsetMetadata records the partition count in the metadata of a committed offset. Any consumer may have
// written the metadata, so other contents are ignored.
func (t *Tap) observeOffsetMetadata(metadata *string) {
	if metadata == nil {
		return
	}
	digits, hasPrefix := strings.CutPrefix(*metadata, partitionCountPrefix)
	count, err := strconv.ParseUint(digits, 10, 16)
	if hasPrefix && err == nil && count > 0 {
		t.observePartitionCount(int(count))
	}
}

// committedTopics returns the topics in which the group has an offset.
func (t *Tap) committedTopics(ctx context.Context) (topics []string, _ error) {
	var resp *kmsg.OffsetFetchResponse
	err := t.withSession(func(s *tapSession) (err error) {
		resp, err = t.fetchGroupOffsets(ctx, s.client, nil)
		return err
	})
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for _, topic := range resp.Topics {
		if slices.ContainsFunc(topic.Partitions, func(p kmsg.OffsetFetchResponseTopicPartition) bool { return p.Offset >= 0 }) {
			topics = append(topics, topic.Topic)
		}
	}
	return topics, nil
}

// recordAck records that a partition has been acked up to pos, so that the next commit includes it.
func (s *tapSession) recordAck(partition int32, pos partitionPosition) {
	// NoCommit is set if a downstream role acks records that it has not stored durably. A commit could then make the next
	// run skip records that were lost.
	if s.tap.cfg.Group == "" || s.tap.cfg.NoCommit || pos.offset < 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.commits[partition] == nil {
		s.commits[partition] = new(commitProgress)
	}
	s.commits[partition].acked = pos
}

// runCommitLoop commits the acked offsets every commitInterval until ctx is done.
func (s *tapSession) runCommitLoop(ctx context.Context) {
	for wait.Sleep(ctx, commitInterval) == nil {
		s.commitPending(ctx)
	}
}

// commitAndForgetPartition makes a final commit and stops tracking the partition, which another node may read from here on.
func (s *tapSession) commitAndForgetPartition(partition int32) {
	ctx, cancel := context.WithTimeout(s.client.Context(), finalCommitTimeout)
	defer cancel()
	s.commitPending(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.commits, partition)
}

// commitPending commits the acked offsets that have changed or are due for a refresh. A failure is only logged, unless
// it sets commitRejection. Of consecutive failures, only the first is logged.
func (s *tapSession) commitPending(ctx context.Context) {
	if s.commitMu.lock(ctx) != nil {
		return
	}
	defer s.commitMu.unlock()
	pending := make(map[int32]partitionPosition)
	s.mu.Lock()
	for partition, progress := range s.commits {
		// The topic may have been deleted and created again since the ack, which changes its Kafka topic ID. An offset in the
		// old topic must not be committed for the new one. An ID of 0 is unknown.
		isCurrentTopic := progress.acked.topicID == s.topicID || progress.acked.topicID == 0 || s.topicID == 0
		if isCurrentTopic && (progress.acked != progress.committed || time.Since(progress.committedAt) > recommitInterval) {
			pending[partition] = progress.acked
		}
	}
	s.mu.Unlock()
	if len(pending) == 0 {
		return
	}
	failure := ""
	switch err := s.commitOffsets(ctx, pending); {
	case s.tap.cfg.NeedsCommits && isPermanent(err):
		s.commitRejection.Store(new(s.tap.configError(fmt.Errorf("cannot commit to group %s, which is the only record of progress: %w; "+
			"grant Read on the group and the topic, or use --data-dir", s.tap.cfg.Group, s.tap.explainError(err)))))
	case isGroupInUse(err):
		failure = "other consumers are members of the group: give the tap a group of its own"
	case err != nil && s.client.Context().Err() == nil:
		failure = s.tap.explainError(err).Error()
	}
	if failure != "" && s.lastCommitFailure == "" {
		s.tap.cfg.Log.Warn("offsets are not committed to the group", "group", s.tap.cfg.Group, "topic", s.tap.topic, "err", failure)
	}
	s.lastCommitFailure = failure
}

// commitOffsets sends one OffsetCommit request, and records which offsets the group has accepted.
func (s *tapSession) commitOffsets(ctx context.Context, positions map[int32]partitionPosition) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Topics = s.tap.cfg.Group, []kmsg.OffsetCommitRequestTopic{{Topic: s.tap.topic}}
	for partition, pos := range positions {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset, p.Metadata = partition, pos.offset, new(partitionCountPrefix+strconv.Itoa(int(pos.initialPartitions)))
		p.LeaderEpoch = pos.epochPlusOne - 1
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	resp, err := requestWithTimeout[*kmsg.OffsetCommitResponse](ctx, s.client, req)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				err = kerr.ErrorForCode(p.ErrorCode)
			} else if progress := s.commits[p.Partition]; progress != nil {
				progress.committed, progress.committedAt = positions[p.Partition], time.Now()
			}
		}
	}
	return err
}
