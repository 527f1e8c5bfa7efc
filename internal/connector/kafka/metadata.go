package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/base/wait"
)

// doubtsMax is how often in a row the brokers must hang up, or lack the topic, before that counts as their answer. A broker may be
// stopping, or may not have heard of a new topic yet.
const doubtsMax = 4

// metadata is what the brokers say of a topic.
type metadata struct {
	uuid    [16]byte // zero before Kafka 2.8
	leaders []leader // by partition
	asked   time.Time
	topics  map[string]int // how many partitions each has, if no topic was named
}

type leader struct {
	broker int32 // -1: none
	epoch  int32
}

// id tells the topic from others that had its name; 0: the brokers do not say.
func (m *metadata) id() uint64 {
	return binary.BigEndian.Uint64(m.uuid[:]) ^ binary.BigEndian.Uint64(m.uuid[8:])
}

// describe asks for the metadata of a topic, without creating it. Without a name it lists all topics.
func describe(ctx context.Context, to kmsg.Requestor, topic string) (*metadata, error) {
	m := &metadata{asked: time.Now()}
	req := kmsg.NewPtrMetadataRequest()
	if topic != "" {
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	}
	answer, err := ask[*kmsg.MetadataResponse](ctx, to, req)
	if err != nil {
		return nil, err
	}
	if len(answer.Brokers) == 0 { // The broker has just started, and knows no topic yet.
		return nil, errUnanswered
	}
	if topic == "" {
		m.topics = make(map[string]int)
		for _, t := range answer.Topics {
			if t.Topic != nil {
				m.topics[*t.Topic] = len(t.Partitions)
			}
		}
		return m, nil
	}
	if len(answer.Topics) != 1 {
		return nil, errUnanswered
	}
	t := answer.Topics[0]
	if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
		return nil, err
	}
	if len(t.Partitions) == 0 {
		return nil, kerr.LeaderNotAvailable
	}
	m.uuid, m.leaders = t.TopicID, make([]leader, len(t.Partitions))
	for _, p := range t.Partitions {
		if p.Partition < 0 || int(p.Partition) >= len(m.leaders) {
			return nil, errUnanswered
		}
		m.leaders[p.Partition] = leader{p.Leader, p.LeaderEpoch}
	}
	return m, nil
}

// probe describes the topic over new connections, so that it also tries the login. An error that no retry helps is a *stream.ConfigError.
func (d *dialer) probe(ctx context.Context) (*metadata, error) {
	for pause, doubts := (wait.Backoff{Min: 2 * retryMin, Max: retryMax}), 1; ; doubts++ {
		m, err := d.probeOnce(ctx)
		switch doubtful := errors.Is(err, errHungUp) || errors.Is(err, kerr.UnknownTopicOrPartition); {
		case err == nil:
			return m, nil
		case !doubtful:
			return nil, d.judge(err)
		case doubts == doubtsMax:
			return nil, d.refused(d.explain(err))
		}
		if err := wait.Sleep(ctx, pause.Next()); err != nil {
			return nil, err
		}
	}
}

// probeOnce asks all brokers of the settings at once. It returns the first description, else the error that says most.
func (d *dialer) probeOnce(ctx context.Context) (*metadata, error) {
	var greeting greeting
	client, err := d.client(kgo.WithHooks(&greeting))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	type result struct {
		m   *metadata
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	seeds := client.SeedBrokers()
	results := make(chan result)
	for _, seed := range seeds {
		go func() { // ended by the timeout of describe, or by cancel
			m, err := describe(ctx, seed, d.topic)
			results <- result{m, err}
		}()
	}
	var best result
	for range seeds {
		r := <-results
		if hungUp(r.err) && greeting.answered.Load() {
			r.err = errHungUp
		}
		_, told := errors.AsType[*kerr.Error](r.err)
		if best.m == nil && (best.err == nil || r.m != nil || told || r.err == errHungUp || lasts(r.err)) {
			best = r
		}
		if best.m != nil {
			cancel()
		}
	}
	return best.m, best.err
}

// greeting notes that a broker has said which versions it speaks. One that hangs up after that is there, and refuses the client.
type greeting struct{ answered atomic.Bool }

// OnBrokerRead implements kgo.HookBrokerRead.
func (g *greeting) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == int16(kmsg.ApiVersions) && err == nil {
		g.answered.Store(true)
	}
}

// The places of a partition that ListOffsets can name.
const (
	offsetEnd   = -1 // after the last record that no open transaction holds back
	offsetStart = -2
	offsetHigh  = -100 // after the last record; a request names it as offsetEnd, without the isolation level
)

// readCommitted is the isolation level of requests.
const readCommitted = 1

// listOffsets returns a place of each partition that has an answer, and an error if one has none. A place above 0 is a time in
// Unix milliseconds, whose offset is -1 if all records are older.
func listOffsets(ctx context.Context, client *kgo.Client, topic string, place int64, partitions ...int32) (map[int32]int64, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel, req.Topics = readCommitted, []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	if place == offsetHigh {
		req.IsolationLevel, place = 0, offsetEnd
	}
	for _, partition := range partitions {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = partition, place
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	offsets, why := make(map[int32]int64), errUnanswered
	for _, shard := range client.RequestSharded(ctx, req) {
		if shard.Err != nil {
			why = shard.Err
			continue
		}
		for _, t := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					why = err
				} else if p.Offset >= 0 || place > 0 {
					offsets[p.Partition] = p.Offset
				}
			}
		}
	}
	if len(offsets) < len(partitions) {
		return offsets, why
	}
	return offsets, nil
}
