package sinkhandler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zeebo/xxh3"

	"weir/stream"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// statefulSink is an in-memory Sink that stores its dedup set. If reject is set, it can make a Write fail.
type statefulSink struct {
	written    []string
	dedupState map[uint64][]byte
	calls      int
	reject     func(rs []stream.Record) error
}

func (k *statefulSink) Load(_ context.Context, source uint64) ([]byte, error) {
	return k.dedupState[source], nil
}

func (k *statefulSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	k.calls++
	if k.reject != nil {
		if err := k.reject(rs); err != nil {
			return err
		}
	}
	for _, r := range rs {
		k.written = append(k.written, string(r.Body))
	}
	if seen.Whole {
		k.dedupState[seen.Source] = nil
	}
	k.dedupState[seen.Source] = append(k.dedupState[seen.Source], seen.Bytes...)
	return nil
}

func (k *statefulSink) Close() error { return nil }

func newStatefulSink() *statefulSink { return &statefulSink{dedupState: make(map[uint64][]byte)} }

// batchOf returns a batch of records from one source and generation, each given as "seq=body".
func batchOf(source, gen uint64, records ...string) *stream.Batch {
	b := new(handlercall.Batch)
	b.Init(handlercall.NewRole(handlercall.Config{}))
	for _, r := range records {
		var seq uint64
		at, body, _ := strings.Cut(r, "=")
		if _, err := fmt.Sscan(at, &seq); err != nil {
			panic(err)
		}
		b.Add(&wire.Record{Source: source, Gen: gen, Seq: seq, Path: 1, Body: []byte(body)}, nil, "")
		b.Records[b.Len()-1].ID.Sum = xxh3.HashString(body)
	}
	return &b.Batch
}

func nackedIndices(b *stream.Batch) (at []int) {
	for i := range b.Records {
		if handlercall.Of(b).IsNacked(i) {
			at = append(at, i)
		}
	}
	return at
}

// A sink drops exactly the records that it has written before, also across restarts.
func TestSinkWritesOnce(t *testing.T) {
	k := newStatefulSink()
	h := New(Config{Sink: k})
	handle := func(b *stream.Batch) {
		t.Helper()
		if err := h.Handle(t.Context(), b); err != nil || len(nackedIndices(b)) > 0 {
			t.Fatal(err, nackedIndices(b))
		}
	}
	handle(batchOf(1, 7, "0=a", "1=b", "3=d"))
	handle(batchOf(1, 7, "1=b", "2=c", "3=d"))
	handle(batchOf(2, 7, "0=a of 2"))                         // another source
	handle(batchOf(1, 8, "0=a of 8"))                         // another generation of the first source
	handle(batchOf(1, 7, "0=a"))                              // the old generation again
	handle(batchOf(1, 7, "2=made otherwise", "2=c"))          // a nondeterministic handler
	handle(batchOf(1, 7, "2=made otherwise", "4=e"))          // the alternate body is not written twice either
	h.ForgetBelow(wire.LowWater{Source: 1, Gen: 7, Next: 10}) // late records below this mark are dropped
	handle(batchOf(1, 7, "9=late", "10=k", "10=k"))           // a duplicate within one batch
	h.ForgetBelow(wire.LowWater{Source: 1, Gen: 7, Next: 3})  // a mark never decreases
	handle(batchOf(1, 7, "5=late too"))
	st := h.Stats()
	h = New(Config{Sink: k})                                 // restart
	h.ForgetBelow(wire.LowWater{Source: 1, Gen: 7, Next: 2}) // an older mark arrives before the first record
	handle(batchOf(1, 7, "2=c", "9=late", "10=k"))
	handle(batchOf(1, 8, "0=a of 8", "1=b of 8"))
	handle(batchOf(2, 7, "0=a of 2"))
	want := []string{"a", "b", "d", "c", "a of 2", "a of 8", "made otherwise", "e", "k", "b of 8"}
	if !slices.Equal(k.written, want) {
		t.Errorf("written %q, want %q", k.written, want)
	}
	if st != (Stats{Records: 9, Lines: 9, Duplicates: 8, Nondeterministic: 1, Held: 3}) {
		t.Errorf("before the start: %+v", st)
	}
	if got := h.BytesWritten(); got != uint64(len("b of 8\n")) {
		t.Errorf("after the start, %d bytes are written", got)
	}
	if st := h.Stats(); st.Records != 1 || st.Duplicates != 5 {
		t.Errorf("after it: %+v", st)
	}
}

// An ID counts as written only after its Write has succeeded. Until then, a duplicate in the same batch waits.
func TestSinkWritesDuplicateOfRejectedRecord(t *testing.T) {
	k := newStatefulSink()
	fail := errors.New("no")
	k.reject = func([]stream.Record) error { return fail }
	h := New(Config{Sink: k})
	b := batchOf(1, 1, "0=a", "1=b", "0=a")
	if err := h.Handle(t.Context(), b); err != nil || !slices.Equal(nackedIndices(b), []int{0, 1, 2}) {
		t.Errorf("a samePending of one that was refused is acked: nacked %v, %v", nackedIndices(b), err)
	}
	k.reject = func([]stream.Record) error { err := fail; fail = nil; return err } // only the first Write fails
	fail = errors.New("no")
	b = batchOf(1, 1, "0=a", "0=a")
	if err := h.Handle(t.Context(), b); err != nil || !slices.Equal(nackedIndices(b), []int{0}) || !slices.Equal(k.written, []string{"a"}) {
		t.Errorf("nacked %v, written %q, %v", nackedIndices(b), k.written, err)
	}
	if st := h.Stats(); st.Records != 1 || st.Duplicates != 0 {
		t.Errorf("%+v", st)
	}
}

// In a batch with bad records, only those are nacked. The others are written, in order.
func TestSinkFindsPoison(t *testing.T) {
	k := newStatefulSink()
	k.reject = func(rs []stream.Record) error {
		for _, r := range rs {
			if strings.HasPrefix(string(r.Body), "bad") {
				return fmt.Errorf("write: %w", stream.Poison(errors.New("not a number")))
			}
		}
		return nil
	}
	h := New(Config{Sink: k})
	var rs, want []string
	var bad []int
	for i := range 1000 {
		body := fmt.Sprint("good ", i)
		if i == 0 || i == 417 || i == 418 || i == 999 {
			body, bad = fmt.Sprint("bad ", i), append(bad, i)
		} else {
			want = append(want, body)
		}
		rs = append(rs, fmt.Sprint(i, "=", body))
	}
	b := batchOf(1, 1, rs...)
	if err := h.Handle(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(nackedIndices(b), bad) || !stream.IsPoison(handlercall.Of(b).Err(417)) {
		t.Errorf("nacked %v, want %v, as poison: %v", nackedIndices(b), bad, handlercall.Of(b).Err(417))
	}
	if !slices.Equal(k.written, want) {
		t.Errorf("written %d, want %d in order", len(k.written), len(want))
	}
	if k.calls > 100 {
		t.Errorf("%d Writes for %d bad ones of 1000", k.calls, len(bad))
	}
	h = New(Config{Sink: k})
	b = batchOf(1, 1, rs...)
	if err := h.Handle(t.Context(), b); err != nil || !slices.Equal(nackedIndices(b), bad) || len(k.written) != len(want) {
		t.Errorf("again: nacked %v, written %d, %v", nackedIndices(b), len(k.written), err)
	}
}

// If a sink rejects some lines of a block, only the written lines are counted.
func TestSinkCountsOnlyWrittenLines(t *testing.T) {
	k := newStatefulSink()
	k.reject = func([]stream.Record) error { return stream.PoisonLines(errors.New("no"), []byte("b\nd"), "2,4") }
	h := New(Config{Sink: k})
	if err := h.Handle(t.Context(), batchOf(1, 1, "0=a\nb\nc\nd\ne")); err != nil {
		t.Fatal(err)
	}
	if got := h.Stats().Lines; got != 3 {
		t.Errorf("%d lines are counted, want the 3 that the sink took", got)
	}
	if got := h.BytesWritten(); got != uint64(len("a\nc\ne\n")) {
		t.Errorf("%d bytes are counted for these lines", got)
	}
}

// A sink whose store is full waits, reports why, and continues within a second after there is space again.
func TestSinkRetriesUnavailableStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newStatefulSink()
		full := stream.Retry(0, errors.New("write out: no space left on device"))
		start := time.Now()
		k.reject = func([]stream.Record) error {
			if time.Since(start) < 20*time.Second {
				return full
			}
			return nil
		}
		h := New(Config{Sink: k})
		done := make(chan error, 1)
		go func() { done <- h.Handle(t.Context(), batchOf(1, 1, "0=a", "1=b")) }() // returns when the store has space
		time.Sleep(10 * time.Second)
		if why := h.Stats().Waits; why != "write out: no space left on device" {
			t.Errorf("it waits for %q", why)
		}
		if err := <-done; err != nil || !slices.Equal(k.written, []string{"a", "b"}) {
			t.Errorf("written %q, %v", k.written, err)
		}
		if took := time.Since(start) - 20*time.Second; took > maxSinkRetryDelay {
			t.Errorf("it went on %v after there was room", took)
		}
		if st := h.Stats(); st.Waits != "" || st.Records != 2 {
			t.Errorf("then %+v", st)
		}
		if k.calls > 30 {
			t.Errorf("%d attempts in 20 s", k.calls)
		}

		// Stopping the role ends the wait, and the records are not marked as written.
		start = time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		b := batchOf(1, 1, "2=c")
		if err := h.Handle(ctx, b); err != nil || !errors.Is(handlercall.Of(b).Err(0), context.DeadlineExceeded) {
			t.Errorf("%v, nack %v", err, handlercall.Of(b).Err(0))
		}
		start = time.Time{}
		if err := h.Handle(t.Context(), batchOf(1, 1, "2=c")); err != nil || len(k.written) != 3 {
			t.Errorf("then %q, %v", k.written, err)
		}
	})
}

// A stored dedup set that cannot be decoded stops the run, with the exit code for bad data.
func TestCorruptDedupStateStopsRun(t *testing.T) {
	k := newStatefulSink()
	k.dedupState[1] = []byte{99}
	err := New(Config{Sink: k}).Handle(t.Context(), batchOf(1, 1, "0=a"))
	if _, ok := errors.AsType[*stream.ConfigError](err); !ok || stream.ExitCode(err) != 65 ||
		err.Error() != "the sink's deduplication state cannot be read: it was written by another version of weir" {
		t.Errorf("code %d: %v", stream.ExitCode(err), err)
	}
}

// Sources keep coming and going. The number of dedup sets in memory is bounded, and evicted ones are reloaded from a
// sink that stores them.
func TestSinkEvictsAndReloadsSources(t *testing.T) {
	k := newStatefulSink()
	h := New(Config{Sink: k})
	for source := range uint64(watermark.MaxSources + 10) {
		if err := h.Handle(t.Context(), batchOf(source, 1, "0=a")); err != nil {
			t.Fatal(err)
		}
		h.ForgetBelow(wire.LowWater{Source: 1 << 40, Gen: source})
	}
	if len(h.sources) > watermark.MaxSources {
		t.Errorf("%d sources are remembered", len(h.sources))
	}
	if err := h.Handle(t.Context(), batchOf(3, 1, "0=a")); err != nil || h.Stats().Duplicates != 1 {
		t.Errorf("an old one again: %+v, %v", h.Stats(), err)
	}
}

// BenchmarkSinkHandler measures the cost per 128-byte record of a sink that stores nothing, with batches of the size
// that a link delivers and 100,000 records in flight.
func BenchmarkSinkHandler(b *testing.B) {
	const n = 1024
	h := New(Config{Sink: discardSink{}})
	batch := batchOf(1, 1, slices.Repeat([]string{"0="}, n)...)
	for i := range batch.Records {
		batch.Records[i] = stream.Record{ID: stream.ID{Source: 1, Gen: 1, Path: 1}, Out: stream.Out{Body: make([]byte, 128)}}
	}
	b.ReportAllocs()
	seq := uint64(0)
	for b.Loop() {
		for i := range batch.Records {
			id := &batch.Records[i].ID
			id.Seq, id.Sum = seq, seq*0x9e3779b97f4a7c15
			seq++
		}
		if err := h.Handle(b.Context(), batch); err != nil {
			b.Fatal(err)
		}
		h.ForgetBelow(wire.LowWater{Source: 1, Gen: 1, Next: max(seq, 100_000) - 100_000})
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(seq), "ns/record")
}

type discardSink struct{}

func (discardSink) Load(context.Context, uint64) ([]byte, error)              { return nil, nil }
func (discardSink) Write(context.Context, []stream.Record, stream.Seen) error { return nil }
func (discardSink) Close() error                                              { return nil }
