// Package kafka reads and writes topics of Kafka, with the client franz-go.
//
//	brokers ──fetch──> session ──batches──> a reader for each partition ──> records, and gaps
//	                   session <──acked offsets── readers;  session ──commit──> the group
//
//	records ──> Sink ──a message for each line, in rounds──> brokers
//
// It never joins a consumer group and never creates a topic. DESIGN.md says how records are numbered.
//
// Goroutines, beside those of the client: a session has one that commits, and one for each broker that it fetches from. They end with the
// last reader. A sink has one while a Write is in flight, which Close ends.
package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"weir/internal/brokermsg"
	"weir/stream"
)

const (
	// askTimeout is how long the brokers may take over a small request before status says that they are away.
	askTimeout = 5 * time.Second
	// retryMin and retryMax bound the pauses between two attempts.
	retryMin = 50 * time.Millisecond
	retryMax = 2 * time.Second
	// batchBytesMax is the most that a batch of records may hold when it is decompressed: a record of the largest record-max with room to
	// spare, and less than the 100 MiB that a broker takes in one request.
	batchBytesMax = 96 << 20
)

// HeaderID is the header of a Kafka record that has the ID of the weir record, in 80 hex digits. If that record became several, a
// hyphen and the number of the line follow, from 1.
const HeaderID = "weir-id"

// steers reports whether a header tells weir how to treat a record. Such headers are neither taken from Kafka nor written to it.
func steers(name string) bool {
	switch name {
	case brokermsg.HeaderValue, brokermsg.HeaderSingle, brokermsg.HeaderMessages, stream.HeaderRecord, stream.HeaderAt, "weir-job", "weir-unended":
		return true
	}
	return brokermsg.IsOriginHeader(name)
}

// dialer makes the clients of a topic.
type dialer struct {
	topic   string
	name    string // in errors
	login   bool
	options []kgo.Opt
}

// newDialer reads the files of TLS. Its error is a *stream.ConfigError.
func newDialer(t KafkaTopic) (*dialer, error) {
	// Later versions of these requests name a topic by an ID, which the client may remember of a topic that was deleted.
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 8)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 7)
	// Later versions of these add nothing that is needed here, and the mock cluster of librdkafka 2.0 garbles its answers to them.
	versions.SetMaxKeyVersion(int16(kmsg.ApiVersions), 2)
	versions.SetMaxKeyVersion(int16(kmsg.ListOffsets), 3)
	d := &dialer{topic: t.Topic, name: fmt.Sprintf("kafka at %s, topic %s", strings.Join(t.Brokers, ","), t.Topic), login: t.SASL != nil}
	d.options = []kgo.Opt{
		kgo.SeedBrokers(t.Brokers...), kgo.ClientID("weir"), kgo.MaxVersions(versions), kgo.DisableClientMetrics(),
		kgo.DialTimeout(askTimeout), kgo.MetadataMinAge(250 * time.Millisecond), kgo.MetadataMaxAge(30 * time.Second),
		kgo.MaxDecompressBatchBytes(batchBytesMax),
		kgo.RetryBackoffFn(func(fails int) time.Duration { return min(retryMin<<min(max(fails, 0), 8), retryMax) }),
	}
	if t.TLS != nil {
		config, err := t.TLS.config()
		if err != nil {
			return nil, d.refused(err)
		}
		d.options = append(d.options, kgo.DialTLSConfig(config))
	}
	switch s := t.SASL; {
	case s == nil:
	case s.Mechanism == "plain":
		d.options = append(d.options, kgo.SASL(plain.Auth{User: string(s.User), Pass: string(s.Password)}.AsMechanism()))
	case s.Mechanism == "scram-sha-256":
		d.options = append(d.options, kgo.SASL(scram.Auth{User: string(s.User), Pass: string(s.Password)}.AsSha256Mechanism()))
	case s.Mechanism == "scram-sha-512":
		d.options = append(d.options, kgo.SASL(scram.Auth{User: string(s.User), Pass: string(s.Password)}.AsSha512Mechanism()))
	default:
		return nil, d.refused(fmt.Errorf("%q is no mechanism of SASL", s.Mechanism))
	}
	return d, nil
}

func (t *TLS) config() (*tls.Config, error) {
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

// client makes a client, which connects at its first request.
func (d *dialer) client(more ...kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(append(d.options[:len(d.options):len(d.options)], more...)...)
	if err != nil {
		return nil, d.refused(err)
	}
	return client, nil
}

// refused makes the error that stops a run.
func (d *dialer) refused(err error) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s: %w", d.name, err)}
}

func isRefusal(err error) bool {
	_, ok := errors.AsType[*stream.ConfigError](err)
	return ok
}

// ask sends a request that must be answered soon.
func ask[R kmsg.Response](ctx context.Context, to kmsg.Requestor, req kmsg.Request) (answer R, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	got, err := to.Request(ctx, req)
	if err == nil {
		answer = got.(R)
	}
	return answer, err
}
