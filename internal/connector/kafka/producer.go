package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/base/wait"
)

// roundBytes is the most of one round, but for a single larger message: less than the batch of 1 MB that brokers take by default.
const roundBytes = 960_000

// producer brings messages to the brokers, in rounds. A round has one batch for each partition, which a broker takes or refuses as a
// whole, and begins when the round before is settled. So no message overtakes another one, and only brokers decide what is too large.
type producer struct {
	*dialer
	client  *kgo.Client     // nil: there is none yet, or the last one has failed
	router  *router         // nil: there is one topic
	warm    map[string]bool // the topics of messages whose partitions the client knows
	round   int             // bytes; it falls where the topic takes only smaller batches
	records []kgo.Record

	trouble atomic.Pointer[error] // why deliver tries again; nil: it does not, or the client does so by itself
}

// deliver returns nil when each message is acknowledged or has a refusal. It tries until the brokers refuse the client or ctx is done.
func (p *producer) deliver(ctx context.Context, messages []message) error {
	defer p.trouble.Store(nil)
	todo := make([]*message, len(messages))
	for i := range messages {
		todo[i] = &messages[i]
	}
	routed := p.router == nil
	for pause := (wait.Backoff{Min: retryMin, Max: retryMax}); len(todo) > 0; {
		err := p.connect(ctx)
		if err == nil && !routed {
			todo, err = p.router.route(ctx, p.dialer, todo)
			routed = err == nil
		}
		if err == nil && len(todo) > 0 {
			n := p.nextRound(todo)
			var left []*message
			if left, err = p.settle(ctx, todo[:n]); len(left) > 0 {
				copy(todo[n-len(left):], slices.Clone(left))
			}
			todo = todo[n-len(left):]
		}
		if err == nil {
			continue
		}
		p.close() // the next client has another producer ID, and knows nothing of a topic that was deleted
		routed = p.router == nil
		if err = p.judge(err); isRefusal(err) {
			return err
		}
		p.trouble.Store(&err)
		if err := wait.Sleep(ctx, pause.Next()); err != nil {
			return err
		}
	}
	return nil
}

// connect makes a client if there is none, and if the topic is there. The client is idempotent and partitions by murmur2, as Java's is.
func (p *producer) connect(ctx context.Context) (err error) {
	if p.client != nil {
		return nil
	}
	if p.router != nil {
		clear(p.router.exists)
	} else if _, err := p.probe(ctx); err != nil {
		return err
	}
	p.trouble.Store(nil)
	p.warm = make(map[string]bool)
	p.client, err = p.dialer.client(kgo.DefaultProduceTopic(p.topic), kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ManualFlushing(),
		kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(batchBytesMax), kgo.MaxBufferedRecords(roundBytes))
	return err
}

// nextRound returns how many messages the next round has. A client that has yet to learn the partitions would send a part of a round
// early, so it gets one.
func (p *producer) nextRound(todo []*message) int {
	n := 1
	warm := p.warm[todo[0].topic]
	for bytes := todo[0].size(); warm && n < len(todo); n++ {
		if bytes += todo[n].size(); bytes > p.round || p.router != nil && !p.warm[todo[n].topic] {
			break
		}
	}
	return n
}

// settle sends a round. Where brokers refuse batches, it sends their messages again in halves, until it knows which ones are at fault.
// With an error it returns the messages that are not settled, in order.
func (p *producer) settle(ctx context.Context, round []*message) (left []*message, err error) {
	failed, refusal, err := p.send(ctx, round)
	switch {
	case err != nil || len(failed) == 0:
		return failed, err
	case len(failed) == 1:
		failed[0].refusal = p.refusalOf(failed[0], refusal)
		return nil, nil
	}
	half := len(failed) / 2
	if left, err = p.settle(ctx, failed[:half]); err != nil {
		return slices.Concat(left, failed[half:]), err
	}
	left, err = p.settle(ctx, failed[half:])
	if err == nil && !slices.ContainsFunc(failed, func(m *message) bool { return m.refusal != nil }) {
		bytes := 0
		for _, m := range failed[:half] {
			bytes += m.size()
		}
		p.round = min(p.round, bytes)
	}
	return left, err
}

// send returns the messages that were not acknowledged. Either err says why, or all were in batches that got a refusal.
func (p *producer) send(ctx context.Context, round []*message) (failed []*message, refusal, err error) {
	var mu sync.Mutex
	var answers sync.WaitGroup
	faults := make(map[*kgo.Record]error)
	promise := func(r *kgo.Record, err error) {
		if err != nil {
			mu.Lock()
			faults[r] = err
			mu.Unlock()
		}
		answers.Done()
	}
	answers.Add(len(round))
	p.records = slices.Grow(p.records[:0], len(round))[:len(round)]
	for i, m := range round {
		p.records[i] = kgo.Record{Topic: m.topic, Key: m.key, Value: m.value, Headers: m.headers}
		p.client.Produce(ctx, &p.records[i], promise)
	}
	if err := p.client.Flush(ctx); err != nil {
		p.records = nil // the client has them still
		return round, nil, err
	}
	answers.Wait()
	if len(faults) == 0 {
		p.warm[round[0].topic] = true
	}
	for i := 0; i < len(round) && len(faults) > 0; i++ {
		switch fault := faults[&p.records[i]]; {
		case fault == nil:
			continue
		case tooLarge(fault), errors.Is(fault, kerr.InvalidRecord), errors.Is(fault, kerr.CorruptMessage) && round[i].key == nil:
			refusal = fault // before Kafka 2.4, a compacted topic calls a record without a key corrupt
		default:
			err = fault
		}
		failed = append(failed, round[i])
	}
	return failed, refusal, err
}

func tooLarge(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge)
}

// refusalOf is the reason of a dead letter.
func (p *producer) refusalOf(m *message, err error) error {
	switch {
	case tooLarge(err):
		return fmt.Errorf("%s: a record of %d bytes is above the broker's limit: raise the topic's max.message.bytes", p.name, len(m.key)+len(m.value))
	case m.key == nil:
		return fmt.Errorf("%s: the broker refuses the record, which has no key: a compacted topic needs one", p.name)
	}
	return fmt.Errorf("%s: the broker refuses the record: %w", p.name, err)
}

func (p *producer) close() {
	if p.client != nil {
		p.client.Close()
		p.client = nil
	}
}
