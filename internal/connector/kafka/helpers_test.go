package kafka

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/stream"
)

// must returns v, and panics if err is not nil.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	if g, w := fmt.Sprint(got), fmt.Sprint(want); g != w {
		t.Fatalf("%s:\n got %.600s\nwant %.600s", what, g, w)
	}
}

func eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not so after a minute: %s", what)
		}
	}
}

// testContext returns a context that times out only if the test hangs.
func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// brokerAdmin is what tests can do to both kfake and Apache Kafka.
type brokerAdmin interface {
	ListenAddrs() []string
	CreateTopic(name string, partitions int32, configs map[string]string) error
	DeleteTopic(name string) error
	DeleteRecords(topic string, partition int32, before int64) error
	Compact()
}

// testCluster is a Kafka cluster that starts with one topic, named "t".
type testCluster struct {
	brokerAdmin
	t   testing.TB
	log logBuffer
}

// newCluster returns a cluster for a test that injects no fault. That is kfake with the given options, or Apache Kafka when
// TestApacheKafka runs the test again.
func newCluster(t testing.TB, partitions int32, configs map[string]string, options ...kfake.Opt) *testCluster {
	if *apacheBroker != "" {
		return newApacheCluster(t, *apacheBroker, partitions, configs)
	}
	return newFakeCluster(t, partitions, configs, options...).testCluster
}

// fakeCluster is a testCluster in this process, into which a test can inject faults.
type fakeCluster struct {
	*kfake.Cluster
	*testCluster
}

func newFakeCluster(t testing.TB, partitions int32, configs map[string]string, options ...kfake.Opt) fakeCluster {
	if *apacheBroker != "" {
		t.Skip("needs kfake")
	}
	c := must(kfake.NewCluster(options...))
	t.Cleanup(c.Close)
	check(t, c.CreateTopic("t", partitions, configs))
	return fakeCluster{c, &testCluster{brokerAdmin: c, t: t}}
}

// growTopic raises the number of partitions of the topic "t".
func (f *testCluster) growTopic(partitions int32) {
	req, client := kmsg.NewPtrCreatePartitionsRequest(), f.newClient()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: partitions}}
	must(req.RequestWith(testContext(f.t), client))
	awaitPartitions(f.t, client, "t", partitions)
}

// awaitPartitions waits until the brokers report that many partitions for a topic. 0 means that it does not exist.
func awaitPartitions(t testing.TB, client *kgo.Client, topic string, partitions int32) {
	eventually(t, fmt.Sprintf("topic %s has %d partitions", topic, partitions), func() bool {
		meta, err := fetchMetadata(t.Context(), client, "")
		return err == nil && meta.partitionCounts[topic] == int(partitions)
	})
}

func (f *testCluster) topic() kafkaconfig.KafkaTopic {
	return kafkaconfig.KafkaTopic{Brokers: f.ListenAddrs(), Topic: "t"}
}

func (f *testCluster) newClient(options ...kgo.Opt) *kgo.Client {
	c := must(kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(f.ListenAddrs()...), kgo.DefaultProduceTopic("t"),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0)}, options...)...))
	f.t.Cleanup(c.Close)
	return c
}

// produceWords writes each word as a batch of its own. A word of the form KEY=VALUE becomes a record with a key.
func (f *testCluster) produceWords(partition int32, words string) {
	c := f.newClient()
	for word := range strings.FieldsSeq(words) {
		r := &kgo.Record{Partition: partition, Value: []byte(word)}
		if key, value, ok := strings.Cut(word, "="); ok {
			r.Key, r.Value = []byte(key), []byte(value)
		}
		check(f.t, c.ProduceSync(testContext(f.t), r).FirstErr())
	}
}

func (f *testCluster) newTap(cfg TapConfig) *Tap {
	cfg.KafkaTopic, cfg.Log = f.topic(), slog.New(slog.NewTextHandler(&f.log, nil))
	return must(NewTap(cfg))
}

// groupOffset returns the offset that the group "g" has committed for a partition.
func (f *testCluster) groupOffset(partition int32) int64 {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.Topics = "g", []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{partition}}}
	return must(req.RequestWith(testContext(f.t), f.newClient())).Topics[0].Partitions[0].Offset
}

// logBuffer collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) assertContains(t *testing.T, substring string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !strings.Contains(l.text.String(), substring) {
		t.Errorf("the log lacks %q:\n%s", substring, &l.text)
	}
}

// readResult collects what a reader has returned.
type readResult struct {
	bodies    []string // one for each sequence number: the record's body, or "_" for a gap
	positions []stream.Position
	records   []stream.Out
	err       error
}

func (r readResult) String() string { return strings.Join(r.bodies, " ") }

func (r readResult) lastPosition() stream.Position { return r.positions[len(r.positions)-1] }

// readAndAck reads and acks count records or gaps, and stops early at an error. A count of -1 means no limit.
func readAndAck(t testing.TB, r stream.Reader, count int) (got readResult) {
	for ctx := testContext(t); len(got.bodies) != count; {
		out, position, err := r.Next(ctx)
		switch {
		case errors.Is(err, stream.ErrGap):
			got.bodies = append(got.bodies, "_")
		case err != nil:
			got.err = err
			return got
		default:
			got.bodies = append(got.bodies, string(out.Body))
			got.records = append(got.records, stream.Out{Body: bytes.Clone(out.Body), Key: bytes.Clone(out.Key), Header: maps.Clone(out.Header)})
		}
		got.positions = append(got.positions, slices.Clone(position))
		r.(stream.AckedReader).Acked(position)
	}
	return got
}

// readToEnd reads a partition from a position to io.EOF.
func readToEnd(t testing.TB, tap stream.Tap, partition string, after stream.Position) readResult {
	t.Helper()
	r := must(tap.Open(t.Context(), partition, after))
	defer r.Close()
	got := readAndAck(t, r, -1)
	if got.err != io.EOF {
		t.Fatalf("after %.200q: %v", got, got.err)
	}
	return got
}

// assertFailsWith checks the exit code and the text of err, and that the text does not reveal a test password.
func assertFailsWith(t *testing.T, err error, code int, substring string) {
	t.Helper()
	if err == nil || stream.ExitCode(err) != code || !strings.Contains(err.Error(), substring) || strings.Contains(err.Error(), "hunter") {
		t.Errorf("got %v, want exit code %d and %q", err, code, substring)
	}
}
