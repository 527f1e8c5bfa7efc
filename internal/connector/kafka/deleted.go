package kafka

// This file tells a deleted topic from one whose brokers are away.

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

// doubtPause is the time between the doubtsMax answers that make a partition deleted. A broker that has just started may lag behind.
const doubtPause = time.Second

// Deleted returns those of the partitions, of any topics, that the brokers deny in doubtsMax answers in a row. Silence, a refusal and
// any other error deny nothing.
func (t *Tap) Deleted(ctx context.Context, partitions []string) []string {
	return t.deleted(ctx, partitions, doubtPause)
}

func (t *Tap) deleted(ctx context.Context, partitions []string, pause time.Duration) []string {
	denied := make(map[string][]string) // by topic
	for _, partition := range partitions {
		if topic, _, _ := strings.Cut(partition, "/"); topic != "" {
			denied[topic] = append(denied[topic], partition)
		}
	}
	for answers := 1; ; answers++ {
		for topic, some := range denied {
			denied[topic] = t.denied(ctx, topic, some)
		}
		maps.DeleteFunc(denied, func(_ string, some []string) bool { return len(some) == 0 })
		if len(denied) == 0 || answers == doubtsMax {
			return slices.Concat(slices.Collect(maps.Values(denied))...)
		}
		if wait.Sleep(ctx, pause) != nil {
			return nil
		}
	}
}

// denied asks once which of a topic's partitions do not exist. A topic that was created again may have fewer.
func (t *Tap) denied(ctx context.Context, topic string, partitions []string) []string {
	d := *t.dialer
	d.topic = topic
	m, err := d.probeOnce(ctx)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return partitions
	}
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(partitions, func(partition string) bool {
		n, err := strconv.Atoi(strings.TrimPrefix(partition, topic+"/"))
		return err != nil || n < len(m.leaders)
	})
}

// Idle says so if the topic was deleted while the tap ran.
func (t *Tap) Idle() string {
	if t.missing.Load() {
		return t.name + ": the topic was deleted, and is read when it is created again"
	}
	return ""
}

// Deleted is that of a Tap.
func (t *topicsTap) Deleted(ctx context.Context, partitions []string) []string {
	return t.lister.Deleted(ctx, partitions)
}

// Idle says so if a named topic was deleted, or all that matched.
func (t *topicsTap) Idle() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range t.names {
		if tap := t.taps[name]; tap != nil && tap.missing.Load() {
			return tap.Idle()
		}
	}
	if t.present != nil && len(t.present) == 0 {
		return t.lister.name + ": no topic matches any more"
	}
	return ""
}

// forgetAbsentLocked drops the taps of topics that are gone and that nobody reads, so that topics by date take no memory for ever.
func (t *topicsTap) forgetAbsentLocked() {
	maps.DeleteFunc(t.taps, func(topic string, tap *Tap) bool {
		_, present := t.present[topic]
		tap.mu.Lock()
		defer tap.mu.Unlock()
		return !present && tap.users == 0
	})
}
