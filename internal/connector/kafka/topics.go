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

	"weir/stream"
)

// topicsMax is the most topics of a tap. Each has its own connections and buffers on the nodes that read it.
const topicsMax = 128

// isPattern reports whether an entry of topic is a pattern. No name of a topic has these characters.
func isPattern(entry string) bool {
	return strings.HasPrefix(entry, "^") || strings.Contains(entry, "*")
}

// expression reads a regular expression that begins with ^, as librdkafka has it, or a name in which * stands for any text.
func expression(entry string) string {
	if !strings.HasPrefix(entry, "^") {
		entry = "^" + strings.ReplaceAll(regexp.QuoteMeta(entry), `\*`, ".*") + "$"
	}
	return entry
}

// topics returns the topics that a tap names, and the regular expressions of its patterns.
func (s *TapSettings) topics() (names, patterns []string) {
	if len(s.Topics) == 0 {
		return []string{s.Topic}, nil
	}
	for _, entry := range s.Topics {
		if isPattern(entry) {
			patterns = append(patterns, expression(entry))
		} else {
			names = append(names, entry)
		}
	}
	return names, patterns
}

// topicsTap reads several topics, each by a Tap. So partitions and positions are the same as if each topic were read alone.
type topicsTap struct {
	lister   *Tap // has no topic, and asks for the names of all
	names    []string
	patterns []*regexp.Regexp

	mu      sync.Mutex
	taps    map[string]*Tap
	first   map[string]bool // the topics at the pipeline's start, or those that the log has had since; empty: not known yet
	present map[string]int  // how many partitions each topic had at the last listing
}

func newTopicsTap(cfg TapConfig) (*topicsTap, error) {
	lister, err := NewTap(cfg)
	if err != nil {
		return nil, err
	}
	lister.name += strings.Join(cfg.Topics, ", ")
	names, patterns := cfg.topics()
	t := &topicsTap{lister: lister, names: names, taps: make(map[string]*Tap), first: make(map[string]bool)}
	for _, pattern := range patterns {
		re, err := regexp.Compile(pattern)
		if err != nil {
			return nil, lister.refused(err)
		}
		t.patterns = append(t.patterns, re)
	}
	return t, nil
}

// matches reports whether a pattern has a topic. None has the brokers' own topics, such as __consumer_offsets.
func (t *topicsTap) matches(topic string) bool {
	return !strings.HasPrefix(topic, "__") && slices.ContainsFunc(t.patterns, func(re *regexp.Regexp) bool { return re.MatchString(topic) })
}

// of returns the tap of a topic, or of one of its partitions. For any other it returns the lister, which has no partitions.
func (t *topicsTap) of(partition string) *Tap {
	topic, _, _ := strings.Cut(partition, "/")
	t.mu.Lock()
	defer t.mu.Unlock()
	named := slices.Contains(t.names, topic)
	if t.taps[topic] == nil && (named || t.matches(topic)) {
		cfg := t.lister.cfg
		cfg.Topic = topic
		cfg.Latest = cfg.Latest && (named || len(t.first) == 0 || t.first[topic]) // All records of a later topic are new.
		t.taps[topic] = t.lister.sibling(cfg)
	}
	return cmp.Or(t.taps[topic], t.lister)
}

// all returns the taps of the topics that exist, in the order of their names.
func (t *topicsTap) all() (taps []*Tap) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, topic := range slices.Sorted(maps.Keys(t.taps)) {
		if t.present == nil || t.present[topic] > 0 {
			taps = append(taps, t.taps[topic])
		}
	}
	return taps
}

// Conform notes which topics the pipeline has begun with. No older release reads several.
func (t *topicsTap) Conform(logged []string, _ bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, partition := range logged {
		topic, _, _ := strings.Cut(partition, "/")
		t.first[topic] = true
	}
}

// list returns how many partitions each topic has that is to be read, or 0 if its own tap must ask.
func (t *topicsTap) list(ctx context.Context) (map[string]int, error) {
	topics := make(map[string]int)
	for _, name := range t.names {
		topics[name] = 0
	}
	if len(t.patterns) == 0 {
		return topics, nil
	}
	err := t.lister.insist(ctx, listing, func() error {
		m, err := t.lister.probe(ctx)
		if err != nil {
			return err
		}
		for topic, partitions := range m.topics {
			if t.matches(topic) {
				topics[topic] = partitions
			}
		}
		return nil
	})
	return topics, err
}

// Partitions names those of all topics.
func (t *topicsTap) Partitions(ctx context.Context) (names []string, _ error) {
	topics, err := t.list(ctx)
	if err != nil {
		return nil, err
	}
	if len(topics) > topicsMax {
		err = t.lister.refused(fmt.Errorf("%d topics match, and a tap reads %d at most: divide them among several taps", len(topics), topicsMax))
		t.lister.trouble(crowded, err) // A tap that runs reads on, and status says why it takes no more.
		return nil, err
	}
	t.lister.trouble(crowded, nil)
	t.mu.Lock()
	before := t.present
	if len(t.first) == 0 {
		for topic := range topics {
			t.first[topic] = true
		}
	}
	t.mu.Unlock()
	if len(topics) == 0 && before == nil {
		return nil, t.lister.refused(errors.New("no topic matches: write * for any text, or begin a regular expression with ^"))
	}
	if before == nil {
		if err := t.findLater(ctx, topics); err != nil {
			return nil, err
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		if topics[topic] == 0 || before[topic] == 0 {
			own, err := t.of(topic).Partitions(ctx)
			if err != nil {
				return nil, err
			}
			topics[topic] = len(own)
		}
		for i := range topics[topic] {
			names = append(names, fmt.Sprint(topic, "/", i))
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.present = topics
	t.forgetAbsentLocked()
	return names, nil
}

// findLater marks the topics that a pattern has come to match while the tap was stopped: the group has no offset in them, but in another
// topic of the tap. It must run before the tap reads, since a first run commits one topic after the other.
func (t *topicsTap) findLater(ctx context.Context, topics map[string]int) error {
	if cfg := &t.lister.cfg; !cfg.Latest || cfg.Group == "" || len(t.patterns) == 0 {
		return nil
	}
	var begun []string
	err := t.lister.insist(ctx, listing, func() (err error) {
		begun, err = t.lister.committedTopics(ctx)
		return err
	})
	isNamed := func(topic string) bool { return slices.Contains(t.names, topic) }
	if !slices.ContainsFunc(begun, isNamed) && !slices.ContainsFunc(begun, t.matches) {
		return err
	}
	for topic := range topics {
		if !isNamed(topic) && !slices.Contains(begun, topic) {
			t.of(topic).later.Store(true)
		}
	}
	return nil
}

// Shared implements stream.SharedTap.
func (t *topicsTap) Shared() bool { return true }

// Grows implements stream.GrowingTap.
func (t *topicsTap) Grows() bool { return t.lister.Grows() }

// Beside implements stream.GrowingTap. A position tells its topic only by the ID.
func (t *topicsTap) Beside(at stream.Position) {
	m, _ := parseMark(at)
	t.mu.Lock()
	taps := slices.Collect(maps.Values(t.taps))
	t.mu.Unlock()
	for _, tap := range taps {
		if m.id != 0 && m.id == tap.id.Load() {
			tap.Beside(at)
		}
	}
}

// Open implements stream.Tap.
func (t *topicsTap) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	return t.of(partition).Open(ctx, partition, after)
}

// Again implements stream.Comparer.
func (t *topicsTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	return t.of(partition).Again(ctx, partition, first)
}

// Beyond implements stream.RereadTap.
func (t *topicsTap) Beyond(ledger []byte) stream.Tap { return topicsBeyond{t, ledger} }

type topicsBeyond struct {
	*topicsTap
	ledger []byte
}

func (t topicsBeyond) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	return t.of(partition).Beyond(t.ledger).Open(ctx, partition, after)
}

// Ledger implements stream.RereadTap.
func (t *topicsTap) Ledger(ctx context.Context, partition string, ledger []byte, at stream.Position) ([]byte, error) {
	return t.of(partition).Ledger(ctx, partition, ledger, at)
}

// Unread implements stream.RereadTap.
func (t *topicsTap) Unread(ctx context.Context, partition string, ledger []byte) (bool, error) {
	return t.of(partition).Unread(ctx, partition, ledger)
}

// Input implements stream.RereadTap. A topic of an earlier run that was deleted is no longer the tap's.
func (t *topicsTap) Input(partition string) stream.Input {
	tap := t.of(partition)
	t.mu.Lock()
	gone := t.present != nil && t.first[tap.topic] && t.present[tap.topic] == 0
	t.mu.Unlock()
	if gone {
		return stream.Input{}
	}
	return tap.Input(partition)
}

// Lag implements stream.LagTap.
func (t *topicsTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	return t.of(partition).Lag(ctx, partition, acked)
}

// Waits says why the first topic waits that does.
func (t *topicsTap) Waits() string {
	why := t.lister.Waits()
	for _, tap := range t.all() {
		why = cmp.Or(why, tap.Waits())
	}
	return why
}
