// Package kafka is weir's Kafka connector: a tap that reads topics and a sink that writes them. It uses the franz-go
// client.
//
// A tap has a partitionReader for each Kafka partition. The readers share one tapSession, which fetches messages and
// commits offsets for all of them:
//
//	brokers ──fetch──> tapSession ──batches──> a partitionReader for each partition ──> records
//	                   tapSession <──acked offsets── readers; tapSession ──commit──> the consumer group
//
//	records ──> Sink ──one message per line, at most one batch per partition in flight──> brokers
//
// The package commits offsets under the name of a consumer group, but never joins that group. It never creates a topic.
// DESIGN.md explains how records are numbered.
//
// Apart from those of the client, a tapSession has one goroutine that commits offsets, and one for each broker that it
// fetches from. They exit when the last reader closes. A sink has one goroutine while a Write is in flight, and Close
// stops it.
package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"weir/internal/connector/filetable"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/record/brokermsg"
	"weir/internal/record/fileref"
	"weir/internal/record/replayorder"
	"weir/stream"
)

const (
	// requestTimeout is how long the brokers may take to answer a small request before they are reported as
	// unreachable.
	requestTimeout = 5 * time.Second
	// minRetryDelay and maxRetryDelay bound the backoff between two attempts.
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = 2 * time.Second
	// maxBatchBytes is the size limit of a decompressed batch of Kafka messages. It leaves ample space for the largest weir
	// record that "record-max" in the pipeline file can allow, and is below the 100 MiB that a broker accepts in one request.
	maxBatchBytes = 96 << 20
)

// HeaderID is the Kafka header in which the sink stores the ID of the weir record, as 80 hex digits. If that record
// became several messages, a hyphen and the line number follow, counting from 1.
const HeaderID = "weir-id"

// isControlHeader reports whether a header of a record is for weir's internal use. The tap ignores Kafka headers with
// such names, and the sink does not copy such headers to its messages.
func isControlHeader(name string) bool {
	switch name {
	// The headers of package brokermsg describe the Kafka messages from which the record was made. HeaderRecord marks a
	// record that is an entire file, and HeaderAt gives the file name and line number at which a record starts. "weir-job"
	// names the record's job, and "weir-unended" marks a record that has no final newline.
	case brokermsg.HeaderValue, brokermsg.HeaderSingle, brokermsg.HeaderMessages, stream.HeaderRecord, stream.HeaderAt, fileref.Header,
		fileref.HeaderAttributes, "weir-job", "weir-unended", replayorder.HeaderPosition, replayorder.HeaderOverwrite:
		return true
	}
	// The remaining ones say where the record came from, such as the name and the version of its file.
	return brokermsg.IsOriginHeader(name) || name == filetable.HeaderVersion
}

// clientFactory holds the connection settings of a topic, and creates franz-go clients from them. The tap and the sink
// both embed it.
type clientFactory struct {
	topic       string
	errorPrefix string // describes the brokers and the topic in error messages
	brokers     []string
	usesTLS     bool
	usesSASL    bool
	observer    *brokerObserver
	options     []kgo.Opt
}

// newClientFactory builds the client options for a topic, and reads its TLS files. Any error is a *stream.ConfigError.
func newClientFactory(t kafkaconfig.KafkaTopic, log *slog.Logger) (*clientFactory, error) {
	// Use the versions of OffsetCommit and OffsetFetch that identify a topic by name. Later versions use its ID, and if the
	// topic has been deleted and created again, the client may still have the old ID in its cache.
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 8)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 7)
	// Later versions of these requests add nothing that weir needs, and the mock cluster of librdkafka 2.0 sends
	// malformed responses to them.
	versions.SetMaxKeyVersion(int16(kmsg.ApiVersions), 2)
	versions.SetMaxKeyVersion(int16(kmsg.ListOffsets), 3)
	f := &clientFactory{brokers: t.Brokers, usesTLS: t.TLS != nil, usesSASL: t.SASL != nil, observer: &brokerObserver{log: log}}
	f = f.forTopic(t.Topic)
	f.options = []kgo.Opt{
		kgo.SeedBrokers(t.Brokers...), kgo.ClientID("weir"), kgo.MaxVersions(versions), kgo.DisableClientMetrics(),
		kgo.DialTimeout(requestTimeout), kgo.MetadataMinAge(250 * time.Millisecond), kgo.MetadataMaxAge(30 * time.Second),
		kgo.MaxDecompressBatchBytes(maxBatchBytes), kgo.WithHooks(f.observer),
		kgo.RetryBackoffFn(func(fails int) time.Duration { return min(minRetryDelay<<min(max(fails, 0), 8), maxRetryDelay) }),
	}
	if t.TLS != nil {
		config, err := loadTLSConfig(t.TLS)
		if err != nil {
			return nil, f.configError(err)
		}
		f.options = append(f.options, kgo.DialTLSConfig(config))
	}
	switch s := t.SASL; {
	case s == nil:
	case s.Mechanism == "plain":
		f.options = append(f.options, kgo.SASL(plain.Auth{User: string(s.User), Pass: string(s.Password)}.AsMechanism()))
	case s.Mechanism == "scram-sha-256":
		f.options = append(f.options, kgo.SASL(scram.Auth{User: string(s.User), Pass: string(s.Password)}.AsSha256Mechanism()))
	case s.Mechanism == "scram-sha-512":
		f.options = append(f.options, kgo.SASL(scram.Auth{User: string(s.User), Pass: string(s.Password)}.AsSha512Mechanism()))
	default:
		return nil, f.configError(fmt.Errorf("%q is not a SASL mechanism", s.Mechanism))
	}
	return f, nil
}

// forTopic returns a copy of f for another topic on the same brokers.
func (f *clientFactory) forTopic(topic string) *clientFactory {
	clone := *f
	clone.topic, clone.errorPrefix = topic, fmt.Sprintf("kafka at %s, topic %s", strings.Join(f.brokers, ","), topic)
	return &clone
}

func loadTLSConfig(t *kafkaconfig.TLS) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.CA != "" {
		pem, err := os.ReadFile(t.CA)
		if err != nil {
			return nil, fmt.Errorf("read the ca: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s has no certificate in PEM", t.CA)
		}
	}
	if t.Cert != "" {
		pair, err := tls.LoadX509KeyPair(t.Cert, t.Key)
		if err != nil {
			return nil, fmt.Errorf("read cert and key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// newClient creates a client, which connects on its first request.
func (f *clientFactory) newClient(extra ...kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(append(f.options[:len(f.options):len(f.options)], extra...)...)
	if err != nil {
		return nil, f.configError(err)
	}
	return client, nil
}

// configError wraps err in a *stream.ConfigError, which stops the run instead of being retried.
func (f *clientFactory) configError(err error) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s: %w", f.errorPrefix, err)}
}

func isConfigError(err error) bool {
	_, ok := errors.AsType[*stream.ConfigError](err)
	return ok
}

// requestWithTimeout sends a request that must be answered within requestTimeout, and returns the typed response.
func requestWithTimeout[R kmsg.Response](ctx context.Context, requestor kmsg.Requestor, req kmsg.Request) (resp R, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	untyped, err := requestor.Request(ctx, req)
	if err == nil {
		resp = untyped.(R)
	}
	return resp, err
}
