package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// missingTopicTTL is how long a sink caches the fact that a topic does not exist.
	missingTopicTTL = 10 * time.Second
	// maxMissingTopics limits the cache of missing topics. A sink that exceeds it within missingTopicTTL fails, because its
	// topic names probably come from a high-cardinality field, such as an ID.
	maxMissingTopics = 1000
)

// topicRouter picks the topic of each message for a sink whose topic name has placeholders, which are filled from the
// line's fields or its time. weir never creates topics, so the router also checks that each topic exists.
type topicRouter struct {
	nameExpander     *fileseries.NameExpander
	exists           map[string]bool
	missing          map[string]error // by topic: why it cannot be used, because it is missing, invalid or not authorized
	missingClearedAt time.Time
}

// parseSinkTopic parses the key "topic" of a sink in the pipeline file. The name may have placeholders, so it is
// validated by expanding it with sample values.
func parseSinkTopic(d *configkey.Decoder, n configkey.Node, keyName string) (string, error) {
	name, err := d.ExpandedText(n, keyName)
	if err != nil || d.IsUnresolved(name) { // A name with a ${VARIABLE} that has no value yet cannot be validated.
		return name, err
	}
	if err := fileseries.CheckName(name); err != nil {
		return "", d.Errorf(n, "topic: %v", err)
	}
	if (fileseries.Series{Name: name}).Numbered() {
		return "", d.Errorf(n, "topic has {n}, which numbers files and objects: leave it out")
	}
	// Fill the placeholders with an arbitrary node ID, time and field values, and check the result as a topic name.
	sample := *n
	sample.Value = fileseries.SampleName(connector.Env{Node: "x"}.ExpandNode(name), time.Time{})
	_, err = readTopic(d, &sample, keyName) // parses a plain name, and applies Kafka's naming rules
	return name, err
}

// openSink creates a sink, and gives it a topicRouter if its topic varies from line to line.
func openSink(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
	cfg := *s
	cfg.Topic = env.ExpandNode(cfg.Topic) // Replaces {node} with this node's ID.
	sink, err := NewSink(cfg, env.Log)
	if err != nil {
		return nil, err
	}
	if nameExpander := newTopicExpander(s, env); nameExpander != nil {
		sink.producer.router = &topicRouter{nameExpander: nameExpander, exists: make(map[string]bool)}
	}
	return sink, nil
}

// newTopicExpander returns the NameExpander for the topic's placeholders, or nil if the sink has a single topic.
func newTopicExpander(s *SinkSettings, env connector.SinkEnv) *fileseries.NameExpander {
	if topic := env.ExpandNode(s.Topic); fileseries.HasField(topic) || fileseries.HasTime(topic) {
		return fileseries.NewNameExpander(topic, env.Time, fileseries.TopicAlphabet).WithZone(env.NameZone()) // Dates in the name use the sink's time zone.
	}
	return nil
}

// NewRejectFunc returns a function that predicts, without a broker, which lines of a record the sink would reject:
// those from which no topic name can be built. It returns nil for a sink with a single topic. A line that lacks the
// field for the message key is not rejected, but written without a key.
func NewRejectFunc(s *SinkSettings, env connector.SinkEnv) connector.RejectFunc {
	nameExpander := newTopicExpander(s, env)
	if nameExpander == nil {
		return nil
	}
	var e messageEncoder
	return func(r *stream.Record) (failed stream.FailedLines) {
		for _, m := range e.encode([]stream.Record{*r}) {
			// Most records become one Kafka message per line. Some, such as files, become a single message, and fail as a whole.
			if _, err := nameExpander.Name(m.value, time.Now()); err != nil && isSingleMessage(r) {
				return stream.FailedLines{{Body: r.Body, Err: err}}
			} else if err != nil {
				failed = append(failed, stream.FailedLine{Index: m.lineIndex, Body: slices.Clone(m.value), Err: err})
			}
		}
		return failed
	}
}

// assignTopics sets the topic of each message. If a message has no usable topic, it stores the reason in m.rejection
// instead. It returns the messages that were not rejected, even if it also returns an error. factory creates the Kafka
// clients with which new topics are checked.
func (r *topicRouter) assignTopics(ctx context.Context, factory *clientFactory, pending []*outgoingMessage) (_ []*outgoingMessage, err error) {
	now := time.Now()
	if now.Sub(r.missingClearedAt) > missingTopicTTL {
		r.missing = make(map[string]error)
		r.missingClearedAt = now
	}
	for i := 0; i < len(pending) && err == nil; i++ {
		m := pending[i]
		var name []byte
		if name, m.rejection = r.nameExpander.Name(m.value, now); m.rejection != nil {
			continue
		}
		m.topic = string(name)
		if !r.exists[m.topic] && r.missing[m.topic] == nil {
			err = r.checkTopicExists(ctx, *factory, m.topic)
		}
		m.rejection = r.missing[m.topic]
	}
	return slices.DeleteFunc(pending, func(m *outgoingMessage) bool { return m.rejection != nil }), err
}

// checkTopicExists asks the brokers whether a topic exists, and caches the result in r.exists or r.missing.
func (r *topicRouter) checkTopicExists(ctx context.Context, factory clientFactory, topic string) error {
	if len(r.missing) == maxMissingTopics {
		return factory.configError(fmt.Errorf("the lines name more than %d topics that do not exist: name them by a field with fewer values", maxMissingTopics))
	}
	factory.topic = topic // factory is a copy, so this affects only the check below.
	_, err := factory.checkTopicOnce(ctx)
	// A broker that closes the connection after the handshake may be rejecting the login, or only shutting down. Several
	// attempts tell the two apart.
	if errors.Is(err, errClosedAfterHandshake) {
		_, err = factory.checkTopic(ctx) // Unlike checkTopicOnce, this retries.
	}
	switch code, _ := errors.AsType[*kerr.Error](err); {
	case err == nil:
		r.exists[topic] = true
	case code == kerr.UnknownTopicOrPartition, code == kerr.InvalidTopicException, code == kerr.TopicAuthorizationFailed:
		r.missing[topic] = fmt.Errorf("it goes to %s, and %w", topic, factory.explainError(err))
	default:
		return err
	}
	return nil
}
