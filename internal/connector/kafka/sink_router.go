package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/base/wait"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// missingTopicTTL is how long a topic that was confirmed to be missing needs only one request for each write.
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
// clients with which new topics are checked, and client repeats the checks.
func (r *topicRouter) assignTopics(
	ctx context.Context, factory *clientFactory, client *kgo.Client, pending []*outgoingMessage,
) (_ []*outgoingMessage, err error) {
	now := time.Now()
	if now.Sub(r.missingClearedAt) > missingTopicTTL {
		r.missing = make(map[string]error)
		r.missingClearedAt = now
	}
	knownMissing := len(r.missing)
	for i := 0; i < len(pending) && err == nil; i++ {
		m := pending[i]
		var name []byte
		if name, m.rejection = r.nameExpander.Name(m.value, now); m.rejection != nil {
			continue
		}
		m.topic = string(name)
		if !r.exists[m.topic] && r.missing[m.topic] == nil {
			err = r.checkTopicExists(ctx, factory, m.topic)
		}
	}
	isRejected := func(m *outgoingMessage) bool { return m.rejection != nil }
	pending = slices.DeleteFunc(pending, isRejected)
	if err == nil && len(r.missing) > 0 {
		err = r.confirmMissing(ctx, client, topicsOf(pending), len(r.missing) > knownMissing)
	}
	if err != nil {
		clear(r.missing) // Some are not confirmed.
	}
	for _, m := range pending {
		m.rejection = r.missing[m.topic]
	}
	return slices.DeleteFunc(pending, isRejected), err
}

// topicsOf returns the distinct topics of some messages, sorted.
func topicsOf(messages []*outgoingMessage) []string {
	topics := make(map[string]bool)
	for _, m := range messages {
		topics[m.topic] = true
	}
	return slices.Sorted(maps.Keys(topics))
}

// confirmMissing asks again for those of the topics that are in r.missing, and moves the ones that exist by now to r.exists.
// No message is thus rejected because of a response that is older than the message. If a topic is newly missing, it asks
// several times, because a broker may hear of a new topic late.
func (r *topicRouter) confirmMissing(ctx context.Context, client *kgo.Client, topics []string, hasNew bool) error {
	backoff := wait.Backoff{Min: 2 * minRetryDelay, Max: maxRetryDelay}
	for confirmations := 1; ; confirmations++ {
		req := kmsg.NewPtrMetadataRequest()
		for _, topic := range topics {
			if r.missing[topic] != nil {
				req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
			}
		}
		if len(req.Topics) == 0 {
			return nil
		}
		resp, err := requestWithTimeout[*kmsg.MetadataResponse](ctx, client, req)
		if err != nil || len(resp.Brokers) == 0 {
			return cmp.Or(err, errIncompleteResponse)
		}
		for _, t := range resp.Topics {
			if t.Topic != nil && !isUnusableTopic(kerr.ErrorForCode(t.ErrorCode)) {
				delete(r.missing, *t.Topic)
				r.exists[*t.Topic] = true
			}
		}
		if !hasNew || confirmations == requiredConfirmations {
			return nil
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}

func isUnusableTopic(err error) bool {
	code, _ := errors.AsType[*kerr.Error](err)
	return code == kerr.UnknownTopicOrPartition || code == kerr.InvalidTopicException || code == kerr.TopicAuthorizationFailed
}

// checkTopicExists asks the brokers whether a topic exists, and caches the result in r.exists or r.missing.
func (r *topicRouter) checkTopicExists(ctx context.Context, factory *clientFactory, topic string) error {
	if len(r.missing) == maxMissingTopics {
		return factory.configError(fmt.Errorf("the lines name more than %d topics that do not exist: name them by a field with fewer values", maxMissingTopics))
	}
	factory = factory.forTopic(topic)
	_, err := factory.checkTopicOnce(ctx)
	// A broker that closes the connection after the handshake may be rejecting the login, or only shutting down. Several
	// attempts tell the two apart.
	if errors.Is(err, errClosedAfterHandshake) {
		_, err = factory.checkTopic(ctx) // Unlike checkTopicOnce, this retries.
	}
	switch {
	case err == nil:
		r.exists[topic] = true
	case isUnusableTopic(err):
		r.missing[topic] = fmt.Errorf("it goes to %s, and %w", topic, factory.explainError(err))
	default:
		return factory.classifyError(err)
	}
	return nil
}
