package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/stream"
)

// multiTopicTap reads a list of topics, or all topics that match patterns. It delegates each topic to its own Tap, so
// partition names and positions are the same as if the topic were read alone.
type multiTopicTap struct {
	lister   *Tap     // has no topic of its own; asks the brokers for the list of topics
	names    []string // the explicitly named topics
	patterns []*regexp.Regexp

	mu   sync.Mutex
	taps map[string]*Tap // by topic; created on demand
	// initialTopics holds the topics that do not count as having appeared later: those whose partitions are in weir's Raft
	// log or, on a first start, those of the first listing. `from: latest` applies only to these and to named topics. The map
	// is empty until they are known.
	initialTopics map[string]bool
	// partitionCounts holds the number of partitions of each topic at the last listing. It is nil before the first.
	partitionCounts map[string]int
}

func newMultiTopicTap(cfg TapConfig) (*multiTopicTap, error) {
	lister, err := NewTap(cfg)
	if err != nil {
		return nil, err
	}
	lister.errorPrefix += strings.Join(cfg.Topics, ", ")
	names, patterns := cfg.NamesAndPatterns()
	t := &multiTopicTap{lister: lister, names: names, taps: make(map[string]*Tap), initialTopics: make(map[string]bool)}
	for _, pattern := range patterns {
		re, err := regexp.Compile(pattern)
		if err != nil {
			return nil, lister.configError(err)
		}
		t.patterns = append(t.patterns, re)
	}
	return t, nil
}

// matchesPattern reports whether any pattern matches a topic. Internal topics such as __consumer_offsets never match.
func (t *multiTopicTap) matchesPattern(topic string) bool {
	return !strings.HasPrefix(topic, "__") && slices.ContainsFunc(t.patterns, func(re *regexp.Regexp) bool { return re.MatchString(topic) })
}

// tapFor returns the tap for name, which is a topic or a partition of the form TOPIC/NUMBER. For a topic that is neither
// named nor matched, it returns the lister, which has no partitions.
func (t *multiTopicTap) tapFor(name string) *Tap {
	topic, _, _ := strings.Cut(name, "/")
	t.mu.Lock()
	defer t.mu.Unlock()
	named := slices.Contains(t.names, topic)
	if t.taps[topic] == nil && (named || t.matchesPattern(topic)) {
		cfg := t.lister.cfg
		cfg.Topic = topic
		// `from: latest` skips the records from before the pipeline's first start. A topic that appeared later has none, and is
		// read from its beginning.
		cfg.Latest = cfg.Latest && (named || len(t.initialTopics) == 0 || t.initialTopics[topic])
		t.taps[topic] = t.lister.cloneForTopic(cfg)
	}
	return cmp.Or(t.taps[topic], t.lister)
}

// activeTaps returns the taps of the topics that exist, sorted by topic name.
func (t *multiTopicTap) activeTaps() (taps []*Tap) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, topic := range slices.Sorted(maps.Keys(t.taps)) {
		if t.partitionCounts == nil || t.partitionCounts[topic] > 0 {
			taps = append(taps, t.taps[topic])
		}
	}
	return taps
}

// Conform is called by weir to pass the tap the partitions that the Raft log already has for its role. Conform adds their
// topics to initialTopics.
func (t *multiTopicTap) Conform(knownPartitions []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, partition := range knownPartitions {
		topic, _, _ := strings.Cut(partition, "/")
		t.initialTopics[topic] = true
	}
}

// listTopics returns the topics to read, each with its partition count. The count is 0 if the topic's own tap has to
// query it.
func (t *multiTopicTap) listTopics(ctx context.Context) (map[string]int, error) {
	topics := make(map[string]int)
	for _, name := range t.names {
		topics[name] = 0
	}
	if len(t.patterns) == 0 {
		return topics, nil
	}
	// retryTransient repeats the call while the brokers are unavailable. Meanwhile it stores the error under waitKeyListing,
	// and the tap's status shows it as the reason why the tap is waiting.
	err := t.lister.retryTransient(ctx, waitKeyListing, func() error {
		meta, err := t.lister.checkTopic(ctx) // The lister has no topic, so this fetches the metadata of all topics.
		if err != nil {
			return err
		}
		for topic, partitions := range meta.partitionCounts {
			if t.matchesPattern(topic) {
				topics[topic] = partitions
			}
		}
		return nil
	})
	return topics, err
}

// Partitions returns the partition names of all topics.
func (t *multiTopicTap) Partitions(ctx context.Context) (names []string, _ error) {
	topics, err := t.listTopics(ctx)
	if err != nil {
		return nil, err
	}
	if len(topics) > kafkaconfig.MaxTopics {
		err = t.lister.configError(fmt.Errorf("%d topics match, and a tap reads %d at most: divide them among several taps", len(topics), kafkaconfig.MaxTopics))
		t.lister.setWaitReason(waitKeyTooManyTopics, err) // A running tap continues, and its status shows why it adds no topics.
		return nil, err
	}
	t.lister.setWaitReason(waitKeyTooManyTopics, nil)
	t.mu.Lock()
	previous := t.partitionCounts
	if len(t.initialTopics) == 0 {
		for topic := range topics {
			t.initialTopics[topic] = true
		}
	}
	t.mu.Unlock()
	if len(topics) == 0 && previous == nil {
		return nil, t.lister.configError(errors.New("no topic matches: write * for any text, or begin a regular expression with ^"))
	}
	if previous == nil {
		if err := t.markTopicsAddedLater(ctx, topics); err != nil {
			return nil, err
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		if topics[topic] == 0 || previous[topic] == 0 {
			partitions, err := t.tapFor(topic).Partitions(ctx)
			if err != nil {
				return nil, err
			}
			topics[topic] = len(partitions)
		}
		for i := range topics[topic] {
			names = append(names, fmt.Sprint(topic, "/", i))
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.partitionCounts = topics
	t.dropAbsentTapsLocked()
	return names, nil
}

// markTopicsAddedLater finds the matching topics that appeared while the tap was stopped, so that they are read from
// their start despite `from: latest`. A topic counts as added later if the consumer group has no offset in it, but has
// one in another topic of this tap. The check must run before the tap reads. A first run commits offsets topic by topic,
// so a later check would mistake the topics that it has not reached for new ones.
func (t *multiTopicTap) markTopicsAddedLater(ctx context.Context, topics map[string]int) error {
	if cfg := &t.lister.cfg; !cfg.Latest || cfg.Group == "" || len(t.patterns) == 0 {
		return nil
	}
	var committed []string
	err := t.lister.retryTransient(ctx, waitKeyListing, func() (err error) {
		committed, err = t.lister.committedTopics(ctx)
		return err
	})
	isNamed := func(topic string) bool { return slices.Contains(t.names, topic) }
	if !slices.ContainsFunc(committed, isNamed) && !slices.ContainsFunc(committed, t.matchesPattern) {
		return err
	}
	for topic := range topics {
		if !isNamed(topic) && !slices.Contains(committed, topic) {
			t.tapFor(topic).topicAddedLater.Store(true)
		}
	}
	return nil
}

// Shared implements stream.SharedTap. All nodes see the same partitions, and divide them among themselves.
func (t *multiTopicTap) Shared() bool { return true }

// Grows reports whether the tap also reads topics and partitions that are added while it runs, as an unbounded tap
// does. It implements stream.GrowingTap.
func (t *multiTopicTap) Grows() bool { return t.lister.Grows() }

// Beside passes the tap the checkpoint of a sibling partition. Before weir opens a partition that has no checkpoint, it
// calls Beside with the checkpoint of each other partition. A position records how many partitions its topic had at
// first, so the topic's Tap learns whether the partition to be opened was added later. A position holds its topic's ID but
// not its name, so that Tap is found by ID. Beside implements stream.GrowingTap.
func (t *multiTopicTap) Beside(position stream.Position) {
	pos, _ := parsePosition(position)
	t.mu.Lock()
	taps := slices.Collect(maps.Values(t.taps))
	t.mu.Unlock()
	for _, tap := range taps {
		if pos.topicID != 0 && pos.topicID == tap.topicID.Load() {
			tap.Beside(position)
		}
	}
}

// Open implements stream.Tap.
func (t *multiTopicTap) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	return t.tapFor(partition).Open(ctx, partition, after)
}

// Again implements stream.Comparer. It reopens a partition at first, the position at which the current generation began,
// so that the caller can read from there again and check whether the input was replaced.
func (t *multiTopicTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	return t.tapFor(partition).Again(ctx, partition, first)
}

// SkipHistory implements stream.RereadTap. It returns a tap that continues after the given read history.
func (t *multiTopicTap) SkipHistory(history []byte) stream.Tap {
	return multiTopicTapWithHistory{t, history}
}

// multiTopicTapWithHistory is a multiTopicTap that has a read history. If Open is given no position, it starts where that
// history ends.
type multiTopicTapWithHistory struct {
	*multiTopicTap
	history []byte
}

func (t multiTopicTapWithHistory) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	return t.tapFor(partition).SkipHistory(t.history).Open(ctx, partition, after)
}

// ReadHistory implements stream.RereadTap. It returns the partition's read history up to a position.
func (t *multiTopicTap) ReadHistory(ctx context.Context, partition string, history []byte, position stream.Position) ([]byte, error) {
	return t.tapFor(partition).ReadHistory(ctx, partition, history, position)
}

// Unread implements stream.RereadTap. It reports whether the partition has input that the read history does not cover.
func (t *multiTopicTap) Unread(ctx context.Context, partition string, history []byte) (bool, error) {
	return t.tapFor(partition).Unread(ctx, partition, history)
}

// Input implements stream.RereadTap. It describes a partition's input. For a topic of an earlier run that has been
// deleted it returns the zero value, which means that the partition no longer belongs to this tap.
func (t *multiTopicTap) Input(partition string) stream.Input {
	tap := t.tapFor(partition)
	t.mu.Lock()
	deleted := t.partitionCounts != nil && t.initialTopics[tap.topic] && t.partitionCounts[tap.topic] == 0
	t.mu.Unlock()
	if deleted {
		return stream.Input{}
	}
	return tap.Input(partition)
}

// Lag implements stream.LagTap.
func (t *multiTopicTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	return t.tapFor(partition).Lag(ctx, partition, acked)
}

// Waits returns the first reason for which the lister or any topic is waiting for the brokers, or "" if none is.
func (t *multiTopicTap) Waits() string {
	reason := t.lister.Waits()
	for _, tap := range t.activeTaps() {
		reason = cmp.Or(reason, tap.Waits())
	}
	return reason
}
