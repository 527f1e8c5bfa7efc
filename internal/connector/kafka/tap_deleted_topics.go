package kafka

// This file distinguishes a deleted topic from one whose brokers are unreachable. The runner stops tracking the
// partitions of a deleted topic, but must keep the positions of a topic that is only unavailable.

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"weir/internal/base/wait"
)

// deletionCheckInterval is the time between the requests that confirm a deletion. One response is not enough, because a
// broker that has just started may have outdated metadata.
const deletionCheckInterval = time.Second

// Deleted returns those of the given partitions that the brokers report as nonexistent several times in a row. A
// timeout, a rejected login or any other error is no evidence of a deletion. Each partition is named TOPIC/NUMBER, and
// need not belong to the topic that t reads.
func (t *Tap) Deleted(ctx context.Context, partitions []string) []string {
	return t.confirmDeleted(ctx, partitions, deletionCheckInterval)
}

// confirmDeleted repeats the check for missing partitions, and returns those that were missing every time. The
// interval between two checks is a parameter for the sake of tests.
func (t *Tap) confirmDeleted(ctx context.Context, partitions []string, interval time.Duration) []string {
	missing := make(map[string][]string) // by topic
	for _, partition := range partitions {
		if topic, _, _ := strings.Cut(partition, "/"); topic != "" {
			missing[topic] = append(missing[topic], partition)
		}
	}
	for attempt := 1; ; attempt++ {
		for topic, candidates := range missing {
			missing[topic] = t.missingPartitions(ctx, topic, candidates)
		}
		maps.DeleteFunc(missing, func(_ string, candidates []string) bool { return len(candidates) == 0 })
		if len(missing) == 0 || attempt == requiredConfirmations {
			return slices.Concat(slices.Collect(maps.Values(missing))...)
		}
		if wait.Sleep(ctx, interval) != nil {
			return nil
		}
	}
}

// missingPartitions queries the brokers once, and returns those of the topic's given partitions that do not exist.
// A topic that was recreated may have fewer partitions than before.
func (t *Tap) missingPartitions(ctx context.Context, topic string, partitions []string) []string {
	factory := *t.clientFactory
	factory.topic = topic
	meta, err := factory.checkTopicOnce(ctx)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return partitions
	}
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(partitions, func(partition string) bool {
		n, err := strconv.Atoi(strings.TrimPrefix(partition, topic+"/"))
		return err != nil || n < len(meta.leaders) // meta.leaders has one entry for each existing partition
	})
}

// Idle explains, for status output, why the tap has nothing to read. It returns "" unless the topic was deleted while
// the tap was running.
func (t *Tap) Idle() string {
	if t.topicDeleted.Load() {
		return t.errorPrefix + ": the topic was deleted, and is read when it is created again"
	}
	return ""
}

// Deleted returns those of the given partitions that no longer exist. A multiTopicTap reads several topics, through one
// Tap for each.
func (t *multiTopicTap) Deleted(ctx context.Context, partitions []string) []string {
	return t.lister.Deleted(ctx, partitions) // lister is a Tap without a topic of its own, which serves for metadata requests.
}

// Idle explains, for status output, why the tap has nothing to read: an explicitly named topic was deleted, or no topic
// matches a pattern any more. Otherwise it returns "".
func (t *multiTopicTap) Idle() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range t.names {
		if tap := t.taps[name]; tap != nil && tap.topicDeleted.Load() {
			return tap.Idle()
		}
	}
	if t.partitionCounts != nil && len(t.partitionCounts) == 0 { // The map is nil until the topics have been listed.
		return t.lister.errorPrefix + ": no topic matches any more"
	}
	return ""
}

// dropAbsentTapsLocked removes from t.taps the taps whose topics no longer exist, unless they are still in use.
// Otherwise, topics that are named by date would make that map grow forever. t.mu must be held.
func (t *multiTopicTap) dropAbsentTapsLocked() {
	maps.DeleteFunc(t.taps, func(topic string, tap *Tap) bool {
		_, present := t.partitionCounts[topic]
		tap.mu.Lock()
		defer tap.mu.Unlock()
		return !present && tap.sessionRefs == 0 // sessionRefs counts the current users of the tap's Kafka client
	})
}
