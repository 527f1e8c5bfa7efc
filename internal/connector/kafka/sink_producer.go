package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/base/wait"
	"weir/internal/configkey"
)

// maxRoundBytes is the size limit of a round (the messages that are in flight together), unless it consists of a single
// larger message. It is below the batch size of 1 MB that brokers accept by default.
const maxRoundBytes = 960_000

// orderedProducer writes the sink's messages to the brokers, and keeps them in order even when some fail.
//
// It sends messages in rounds. A round has at most one record batch per partition, which a broker accepts or rejects
// atomically. The next round starts only when every message of this one has been acknowledged or rejected, so no
// message overtakes another.
//
// A rejected batch is resent in halves until the messages at fault are found. That also gets a batch through which was
// merely too large, so the producer need not know the brokers' size limit.
type orderedProducer struct {
	*clientFactory
	client           *kgo.Client     // nil before the first use and after a failure
	router           *topicRouter    // picks each message's topic if the topic name has placeholders for fields of the record; otherwise nil
	discoveredTopics map[string]bool // the topics whose partitions the client has discovered; "" is the sink's only topic
	roundBytesLimit  int             // in bytes; lowered if the topic accepts only smaller batches
	records          []kgo.Record    // reused by every round

	// retryReason is the error after which produceAll is retrying, or nil. The sink reports it when a write takes long.
	// Retries within the Kafka client (kgo) do not set it.
	retryReason atomic.Pointer[error]
	// roundTopics has the topics of the round in flight, or is nil if there is no round or no router.
	roundTopics atomic.Pointer[[]string]
}

// produceAll returns nil once every message has either been acknowledged, or been rejected with the reason stored in its
// rejection field. It retries other failures until ctx is done, or until the brokers reject the client's configuration.
func (p *orderedProducer) produceAll(ctx context.Context, messages []outgoingMessage) error {
	defer p.retryReason.Store(nil)
	pending := make([]*outgoingMessage, len(messages))
	for i := range messages {
		pending[i] = &messages[i]
	}
	topicsAssigned := p.router == nil
	for backoff := (wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}); len(pending) > 0; {
		err := p.ensureClient(ctx)
		if err == nil && !topicsAssigned {
			pending, err = p.router.assignTopics(ctx, p.clientFactory, p.client, pending)
			topicsAssigned = err == nil
		}
		if err == nil && len(pending) > 0 {
			n := p.nextRoundLen(pending)
			var unresolved []*outgoingMessage
			if unresolved, err = p.sendAndBisect(ctx, pending[:n]); len(unresolved) > 0 {
				copy(pending[n-len(unresolved):], slices.Clone(unresolved)) // Requeue them at the front, in order.
			}
			pending = pending[n-len(unresolved):]
		}
		if err == nil {
			continue
		}
		p.closeClient()                  // A new client gets a new producer ID, and has no cached metadata of a deleted topic.
		topicsAssigned = p.router == nil // Let the router pick the topics again, since one may have been deleted.
		if err = p.classifyError(err); isConfigError(err) {
			return err
		}
		p.retryReason.Store(&err)
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
	return nil
}

// ensureClient creates a client if there is none, after checking that the topic exists. Like Kafka's Java producer, the
// client writes idempotently, and chooses a message's partition by the murmur2 hash of its key.
func (p *orderedProducer) ensureClient(ctx context.Context) (err error) {
	if p.client != nil {
		return nil
	}
	if p.router != nil {
		clear(p.router.exists) // Forget which topics exist, so that the router checks each again.
	} else if _, err := p.checkTopic(ctx); err != nil {
		return err
	}
	p.retryReason.Store(nil)
	p.discoveredTopics = make(map[string]bool)
	p.client, err = p.clientFactory.newClient(kgo.DefaultProduceTopic(p.topic), kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ManualFlushing(),
		kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(maxBatchBytes), kgo.MaxBufferedRecords(maxRoundBytes))
	return err
}

// nextRoundLen returns how many of the pending messages go into the next round. A client that has not yet discovered a
// topic's partitions would send part of a round early, so the first round for a topic has only one message.
func (p *orderedProducer) nextRoundLen(pending []*outgoingMessage) int {
	n := 1
	discovered := p.discoveredTopics[pending[0].topic]
	for bytes := pending[0].estimatedSize(); discovered && n < len(pending); n++ {
		if bytes += pending[n].estimatedSize(); bytes > p.roundBytesLimit || p.router != nil && !p.discoveredTopics[pending[n].topic] {
			break
		}
	}
	return n
}

// sendAndBisect sends a round. If the brokers reject batches, it resends their messages in halves until it has isolated
// the ones at fault. If it fails for another reason, it also returns the messages that are neither acknowledged nor
// rejected, in their order.
func (p *orderedProducer) sendAndBisect(ctx context.Context, round []*outgoingMessage) (unresolved []*outgoingMessage, err error) {
	failed, rejection, err := p.sendRound(ctx, round)
	switch {
	case err != nil || len(failed) == 0:
		return failed, err
	case len(failed) == 1:
		failed[0].rejection = p.explainRejection(failed[0], rejection)
		return nil, nil
	}
	half := len(failed) / 2
	if unresolved, err = p.sendAndBisect(ctx, failed[:half]); err != nil {
		return slices.Concat(unresolved, failed[half:]), err
	}
	unresolved, err = p.sendAndBisect(ctx, failed[half:])
	// If both halves were accepted, only the size of the batch was at fault. Use smaller rounds from here on.
	if err == nil && !slices.ContainsFunc(failed, func(m *outgoingMessage) bool { return m.rejection != nil }) {
		bytes := 0
		for _, m := range failed[:half] {
			bytes += m.estimatedSize()
		}
		p.roundBytesLimit = min(p.roundBytesLimit, bytes)
	}
	return unresolved, err
}

// sendRound produces a round, and returns the messages that were not acknowledged. If err is nil, all of them were in
// batches that a broker has rejected, and rejection is the reason.
func (p *orderedProducer) sendRound(ctx context.Context, round []*outgoingMessage) (failed []*outgoingMessage, rejection, err error) {
	var mu sync.Mutex
	var outstanding sync.WaitGroup
	recordErrs := make(map[*kgo.Record]error)
	onResult := func(r *kgo.Record, err error) {
		if err != nil {
			mu.Lock()
			recordErrs[r] = err
			mu.Unlock()
		}
		outstanding.Done()
	}
	if p.router != nil {
		p.roundTopics.Store(new(topicsOf(round)))
		defer p.roundTopics.Store(nil)
	}
	outstanding.Add(len(round))
	p.records = slices.Grow(p.records[:0], len(round))[:len(round)]
	for i, m := range round {
		p.records[i] = kgo.Record{Topic: m.topic, Key: m.key, Value: m.value, Headers: m.headers}
		p.client.Produce(ctx, &p.records[i], onResult)
	}
	if err := p.client.Flush(ctx); err != nil {
		p.records = nil // The client still references the records, so they cannot be reused.
		return round, nil, err
	}
	outstanding.Wait()
	if len(recordErrs) == 0 {
		p.discoveredTopics[round[0].topic] = true
	}
	for i := 0; i < len(round) && len(recordErrs) > 0; i++ {
		switch recordErr := recordErrs[&p.records[i]]; {
		case recordErr == nil:
			continue
		// The broker has rejected the batch. That includes CorruptMessage for a message without a key, which is how a compacted
		// topic rejected it before Kafka 2.4.
		case isTooLarge(recordErr), errors.Is(recordErr, kerr.InvalidRecord), errors.Is(recordErr, kerr.CorruptMessage) && round[i].key == nil:
			rejection = recordErr
		default:
			err = p.factoryOf(round[i]).classifyError(recordErr)
		}
		failed = append(failed, round[i])
	}
	return failed, rejection, err
}

func isTooLarge(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge)
}

// explainRejection returns the reason that is stored in the dead letter of a rejected message.
func (p *orderedProducer) explainRejection(m *outgoingMessage, err error) error {
	prefix := p.factoryOf(m).errorPrefix
	switch {
	case isTooLarge(err):
		return fmt.Errorf("%s: a record of %d bytes is above the broker's limit: raise the topic's max.message.bytes", prefix, len(m.key)+len(m.value))
	case m.key == nil:
		return fmt.Errorf("%s: the broker rejects the record, which has no key: a compacted topic needs one", prefix)
	}
	return fmt.Errorf("%s: the broker rejects the record: %w", prefix, err)
}

// factoryOf returns a factory whose errors name the topic of m, and not its placeholders.
func (p *orderedProducer) factoryOf(m *outgoingMessage) *clientFactory {
	return p.forTopic(cmp.Or(m.topic, p.topic))
}

// explainStall returns why the Kafka client has not finished its round. It may be called during produceAll.
func (p *orderedProducer) explainStall(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var topics []string
	if inFlight := p.roundTopics.Load(); inFlight != nil {
		topics = *inFlight
	} else if p.router == nil {
		topics = []string{p.topic}
	}
	all := p.forTopic(cmp.Or(configkey.Truncate(strings.Join(topics, ",")), p.topic))
	if err := p.observer.quotaError(); err != nil {
		return all.classifyError(err)
	}
	if err := p.observer.dialError(); err != nil {
		return all.classifyError(err)
	}
	for _, topic := range topics {
		factory := p.forTopic(topic)
		check := factory.checkTopic
		if p.router != nil { // A deleted topic makes dead letters, and must not stop the run.
			check = factory.checkTopicOnce
		}
		meta, err := check(ctx)
		if err == nil {
			err = meta.replicationError()
		}
		if err != nil {
			return factory.classifyError(err)
		}
	}
	return all.classifyError(errors.New("the brokers have not acknowledged the records yet"))
}

func (p *orderedProducer) closeClient() {
	if p.client != nil {
		p.client.Close()
		p.client = nil
	}
}
