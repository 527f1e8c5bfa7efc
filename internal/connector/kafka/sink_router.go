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
	"weir/internal/connector/fileseries"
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
