package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/base/wait"
)

// requiredConfirmations is how many times in a row the brokers must close the connection, or report a topic as unknown,
// before the error counts as permanent. A broker may just be shutting down, or may not have heard of a new topic yet.
const requiredConfirmations = 4

// topicMetadata is the part of a Metadata response that the connector uses: the identity of a topic and the leaders of
// its partitions.
type topicMetadata struct {
	uuid            [16]byte          // zero before Kafka 2.8
	leaders         []partitionLeader // indexed by partition
	requestedAt     time.Time
	partitionCounts map[string]int // by topic name; set instead of uuid and leaders if the request was for all topics
}

type partitionLeader struct {
	broker                   int32 // -1 if the partition has no leader
	leaderEpoch              int32
	replicas, inSyncReplicas int
}

// topicID folds the topic's UUID into 64 bits. It distinguishes the topic from deleted topics with the same name, and
// is 0 if the brokers report no UUID.
func (m *topicMetadata) topicID() uint64 {
	return binary.BigEndian.Uint64(m.uuid[:]) ^ binary.BigEndian.Uint64(m.uuid[8:])
}

// replicationError describes a partition that lacks a leader or, failing that, one that lacks a replica. It returns nil if
// there is none.
func (m *topicMetadata) replicationError() (err error) {
	for partition, l := range m.leaders {
		if l.broker < 0 {
			return fmt.Errorf("partition %d has no leader", partition)
		}
		if err == nil && l.inSyncReplicas < l.replicas {
			err = fmt.Errorf("partition %d has only %d of %d replicas in sync", partition, l.inSyncReplicas, l.replicas)
		}
	}
	return err
}

// fetchMetadata requests the metadata of a topic, without creating the topic. If topic is "", it lists all topics.
func fetchMetadata(ctx context.Context, requestor kmsg.Requestor, topic string) (*topicMetadata, error) {
	m := &topicMetadata{requestedAt: time.Now()}
	req := kmsg.NewPtrMetadataRequest()
	if topic != "" {
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	}
	resp, err := requestWithTimeout[*kmsg.MetadataResponse](ctx, requestor, req)
	if err != nil {
		return nil, err
	}
	if len(resp.Brokers) == 0 { // The broker has just started, and has no cluster metadata yet.
		return nil, errIncompleteResponse
	}
	if topic == "" {
		m.partitionCounts = make(map[string]int)
		for _, t := range resp.Topics {
			if t.Topic != nil {
				m.partitionCounts[*t.Topic] = len(t.Partitions)
			}
		}
		return m, nil
	}
	if len(resp.Topics) != 1 {
		return nil, errIncompleteResponse
	}
	t := resp.Topics[0]
	if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
		return nil, err
	}
	if len(t.Partitions) == 0 {
		return nil, kerr.LeaderNotAvailable
	}
	m.uuid, m.leaders = t.TopicID, make([]partitionLeader, len(t.Partitions))
	for _, p := range t.Partitions {
		if p.Partition < 0 || int(p.Partition) >= len(m.leaders) {
			return nil, errIncompleteResponse
		}
		m.leaders[p.Partition] = partitionLeader{p.Leader, p.LeaderEpoch, len(p.Replicas), len(p.ISR)}
	}
	return m, nil
}

// checkTopic fetches the metadata of f's topic. It creates a new client for that, which has to connect and authenticate,
// so it also tests the credentials. An error that a retry cannot fix is a *stream.ConfigError.
func (f *clientFactory) checkTopic(ctx context.Context) (*topicMetadata, error) {
	for backoff, attempt := (wait.Backoff{Min: 2 * minRetryDelay, Max: maxRetryDelay}), 1; ; attempt++ {
		m, err := f.checkTopicOnce(ctx)
		switch needsConfirmation := errors.Is(err, errClosedAfterHandshake) || errors.Is(err, kerr.UnknownTopicOrPartition); {
		case err == nil:
			return m, nil
		case !needsConfirmation:
			return nil, f.classifyError(err)
		case attempt == requiredConfirmations:
			return nil, f.configError(f.explainError(err))
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return nil, err
		}
	}
}

// checkTopicOnce queries all bootstrap brokers concurrently. It returns the first metadata that arrives or, if all
// requests fail, the most informative error.
func (f *clientFactory) checkTopicOnce(ctx context.Context) (*topicMetadata, error) {
	var handshake handshakeObserver
	client, err := f.newClient(kgo.WithHooks(&handshake))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	type result struct {
		m   *topicMetadata
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	bootstrapBrokers := client.SeedBrokers()
	results := make(chan result)
	for i, broker := range bootstrapBrokers {
		go func() { // exits on the request's timeout, or on cancel
			m, err := fetchMetadata(ctx, broker, f.topic)
			isUnexplained := err != nil && !isPermanent(err) && !isDialFailure(err) && !isTimeout(err)
			if isUnexplained && !handshake.completed.Load() && !f.observer.hasConnected.Load() {
				err = cmp.Or(f.checkTLSMismatch(ctx, f.brokers[i]), err)
			}
			results <- result{m, err}
		}()
	}
	var best result
	for range bootstrapBrokers {
		r := <-results
		if isConnectionClosed(r.err) && handshake.completed.Load() {
			r.err = errClosedAfterHandshake
		}
		_, isKafkaError := errors.AsType[*kerr.Error](r.err)
		// Prefer metadata to any error, and an error that names a cause to a plain network error.
		if best.m == nil && (best.err == nil || r.m != nil || isKafkaError || r.err == errClosedAfterHandshake || isPermanent(r.err)) {
			best = r
		}
		if best.m != nil {
			cancel()
		}
	}
	return best.m, best.err
}

// checkTLSMismatch returns an error if a broker responds to a client with the opposite setting of tls. A port of the wrong
// kind may just close the connection, as a broker does that is stopping. The check sends no credentials.
func (f *clientFactory) checkTLSMismatch(ctx context.Context, addr string) error {
	options, mismatch := []kgo.Opt{kgo.SeedBrokers(addr), kgo.DisableClientMetrics()}, errPortLacksTLS
	if !f.usesTLS {
		options, mismatch = append(options, kgo.DialTLS()), errPortWantsTLS
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil // The caller reports its own error.
	}
	defer client.Close()
	_, err = requestWithTimeout[kmsg.Response](ctx, client.SeedBrokers()[0], kmsg.NewPtrApiVersionsRequest())
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); err == nil || untrusted || isTLSRejection(err) {
		return mismatch
	}
	return nil
}

// handshakeObserver is a client hook that records whether any broker has answered an ApiVersions request. A broker that
// closes the connection after that is up, and is rejecting the client.
type handshakeObserver struct{ completed atomic.Bool }

// OnBrokerRead implements kgo.HookBrokerRead.
func (h *handshakeObserver) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == int16(kmsg.ApiVersions) && err == nil {
		h.completed.Store(true)
	}
}

// These values ask listOffsets for a particular offset of a partition, instead of the offset at a given time.
const (
	offsetEnd           = -1   // the last stable offset: after the last record that no open transaction holds back
	offsetStart         = -2   // the earliest offset
	offsetHighWatermark = -100 // after the last record; sent as offsetEnd with isolation level read_uncommitted
)

// readCommitted is the value of the read_committed isolation level in requests.
const readCommitted = 1

// listOffsets looks up an offset in each partition. target is one of the constants above or, if it is positive, a time in
// Unix milliseconds. The offset for a time is -1 if all records are older. listOffsets returns the offsets that it has
// found, and an error if any is missing.
func listOffsets(ctx context.Context, client *kgo.Client, topic string, target int64, partitions ...int32) (map[int32]int64, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel, req.Topics = readCommitted, []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	if target == offsetHighWatermark {
		req.IsolationLevel, target = 0, offsetEnd // 0 is read_uncommitted.
	}
	for _, partition := range partitions {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = partition, target
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	offsets, lastErr := make(map[int32]int64), errIncompleteResponse
	for _, brokerResp := range client.RequestSharded(ctx, req) {
		if brokerResp.Err != nil {
			lastErr = brokerResp.Err
			continue
		}
		for _, t := range brokerResp.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					lastErr = err
				} else if p.Offset >= 0 || target > 0 {
					offsets[p.Partition] = p.Offset
				}
			}
		}
	}
	if len(offsets) < len(partitions) {
		return offsets, lastErr
	}
	return offsets, nil
}
