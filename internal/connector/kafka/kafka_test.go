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

	"weir/stream"
)

// must returns a value, and panics on an error.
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

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not so after a minute: %s", what)
		}
	}
}

// patient is a context that ends only if a test hangs.
func patient(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// fake is a cluster of kfake with the topic t.
type fake struct {
	*kfake.Cluster
	t   testing.TB
	log logged
}

func newFake(t testing.TB, partitions int32, configs map[string]string, options ...kfake.Opt) *fake {
	f := &fake{Cluster: must(kfake.NewCluster(options...)), t: t}
	t.Cleanup(f.Close)
	check(t, f.CreateTopic("t", partitions, configs))
	return f
}

func (f *fake) topic() KafkaTopic { return KafkaTopic{Brokers: f.ListenAddrs(), Topic: "t"} }

func (f *fake) client(options ...kgo.Opt) *kgo.Client {
	c := must(kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(f.ListenAddrs()...), kgo.DefaultProduceTopic("t"),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0)}, options...)...))
	f.t.Cleanup(c.Close)
	return c
}

// put writes a batch for each of the words. KEY=VALUE has a key.
func (f *fake) put(partition int32, words string) {
	c := f.client()
	for word := range strings.FieldsSeq(words) {
		r := &kgo.Record{Partition: partition, Value: []byte(word)}
		if key, value, ok := strings.Cut(word, "="); ok {
			r.Key, r.Value = []byte(key), []byte(value)
		}
		check(f.t, c.ProduceSync(patient(f.t), r).FirstErr())
	}
}

func (f *fake) tap(cfg TapConfig) *Tap {
	cfg.KafkaTopic, cfg.Log = f.topic(), slog.New(slog.NewTextHandler(&f.log, nil))
	return must(NewTap(cfg))
}

// groupOffset returns what the group g has committed for a partition.
func (f *fake) groupOffset(partition int32) int64 {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.Topics = "g", []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{partition}}}
	return must(req.RequestWith(patient(f.t), f.client())).Topics[0].Partitions[0].Offset
}

type logged struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logged) has(t *testing.T, words string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !strings.Contains(l.text.String(), words) {
		t.Errorf("the log lacks %q:\n%s", words, &l.text)
	}
}

// reading is what a reader has returned.
type reading struct {
	numbers   []string // the body of each number, or _ for a gap
	positions []stream.Position
	records   []stream.Out
	err       error
}

func (r reading) String() string { return strings.Join(r.numbers, " ") }

func (r reading) last() stream.Position { return r.positions[len(r.positions)-1] }

// next reads and acks so many numbers, or all up to an error.
func next(t testing.TB, r stream.Reader, numbers int) (got reading) {
	for ctx := patient(t); len(got.numbers) != numbers; {
		out, at, err := r.Next(ctx)
		switch {
		case errors.Is(err, stream.ErrGap):
			got.numbers = append(got.numbers, "_")
		case err != nil:
			got.err = err
			return got
		default:
			got.numbers = append(got.numbers, string(out.Body))
			got.records = append(got.records, stream.Out{Body: bytes.Clone(out.Body), Key: bytes.Clone(out.Key), Header: maps.Clone(out.Header)})
		}
		got.positions = append(got.positions, slices.Clone(at))
		r.(stream.AckedReader).Acked(at)
	}
	return got
}

// pass reads a partition to its end.
func pass(t testing.TB, tap stream.Tap, partition string, after stream.Position) reading {
	t.Helper()
	r := must(tap.Open(t.Context(), partition, after))
	defer r.Close()
	got := next(t, r, -1)
	if got.err != io.EOF {
		t.Fatalf("after %.200q: %v", got, got.err)
	}
	return got
}

func failsWith(t *testing.T, err error, code int, words string) {
	t.Helper()
	if err == nil || stream.ExitCode(err) != code || !strings.Contains(err.Error(), words) || strings.Contains(err.Error(), "hunter") {
		t.Errorf("got %v, want exit code %d and %q", err, code, words)
	}
}
