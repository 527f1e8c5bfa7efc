// Package storetest is a conformance suite that every sink for an external store must pass.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/connector/store"
	"weir/stream"
)

// Store gives the suite access to the sink under test and to the store behind it.
type Store struct {
	Open func(t *testing.T) stream.Sink
	// Lines returns all lines in the store, sorted.
	Lines func(t *testing.T) []string
	Bad   string // a record body that the store rejects; "" if there is none
	// Alone is set if the store accepts or rejects each record on its own. That determines what a failed write leaves behind:
	//   - If Alone is set, the good records of a batch with a bad record are stored. A block with a bad line is rejected entirely.
	//   - Otherwise a bad record fails its entire batch. But if a block is written by itself, its good lines are stored.
	Alone bool
	// Kill and Start stop and restart the store's server, and Freeze and Thaw suspend and resume it. They are nil if there
	// is no server.
	Kill, Start, Freeze, Thaw func()
}

// NumberedRecords returns records with the sequence numbers in [lo, hi), each with a distinct body. They all come from
// one source, which has the arbitrary ID 7.
func NumberedRecords(lo, hi int) []stream.Record {
	var records []stream.Record
	for seq := lo; seq < hi; seq++ {
		body := fmt.Sprintf("record %06d", seq)
		records = append(records, stream.Record{
			// Gen is the generation, Path tells apart the outputs of one source record, and Sum is a checksum. The values are
			// arbitrary. Gen and Sum have their high bit set, to test that the store keeps all 64 bits.
			ID:  stream.ID{Source: 7, Gen: 1 << 63, Seq: uint64(seq), Path: 1, Sum: 1<<64 - 1 - uint64(seq)},
			Out: stream.Out{Body: []byte(body)},
		})
	}
	return records
}

// NumberedBodies returns the bodies of NumberedRecords(lo, hi).
func NumberedBodies(lo, hi int) []string {
	var bodies []string
	for _, r := range NumberedRecords(lo, hi) {
		bodies = append(bodies, string(r.Body))
	}
	return bodies
}

// DedupSink is a minimal version of the deduplication that weir puts in front of every sink. It drops the records that
// the sink had stored when it was opened. Its dedup set is simply the concatenation of their IDs.
type DedupSink struct {
	stream.Sink
	seenIDs map[string]bool
}

// NewDedupSink wraps a sink, and loads the IDs that it has stored.
func NewDedupSink(t *testing.T, s stream.Sink) *DedupSink {
	t.Helper()
	// Load returns the stored dedup set of one source, here that of NumberedRecords.
	loaded, err := s.Load(t.Context(), 7)
	if err != nil {
		t.Fatal(err)
	}
	d := &DedupSink{s, make(map[string]bool)}
	for id := range slices.Chunk(loaded, store.IDBytes) {
		d.seenIDs[string(id)] = true
	}
	return d
}

// WriteNew writes the records that are not in the dedup set. It retries transient errors for up to 90 seconds.
func (d *DedupSink) WriteNew(ctx context.Context, records []stream.Record) error {
	var unseen []stream.Record
	seen := stream.Seen{Source: 7} // the update to the dedup set
	for _, rec := range records {
		if id := store.AppendID(nil, rec.ID); !d.seenIDs[string(id)] {
			unseen, seen.Bytes = append(unseen, rec), append(seen.Bytes, id...)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 90*time.Second)
	defer cancel()
	for {
		err := d.Sink.Write(ctx, unseen, seen)
		// weir classifies an error by the exit code that it would cause. 75 (EX_TEMPFAIL) is a transient error, as from stream.Retry.
		if stream.ExitCode(err) != 75 {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// Run tests that a sink stores each record exactly once across a restart, handles blocks and bad records, honors
// cancellation, and outlasts a server that is killed or frozen.
func Run(t *testing.T, st Store) {
	check := func(t *testing.T, want []string) {
		t.Helper()
		got := st.Lines(t)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("the store has %d lines, want %d: %.300q", len(got), len(want), got)
		}
	}
	write := func(t *testing.T, sink *DedupSink, records []stream.Record) {
		t.Helper()
		if err := sink.WriteNew(t.Context(), records); err != nil {
			t.Fatal(err)
		}
	}
	want := NumberedBodies(0, 150)
	sink := NewDedupSink(t, st.Open(t))
	t.Run("written again by another", func(t *testing.T) {
		write(t, sink, NumberedRecords(0, 50))
		write(t, sink, NumberedRecords(50, 100))
		// Simulate a killed process: the first sink is never closed, and its last records are redelivered.
		sink = NewDedupSink(t, st.Open(t))
		write(t, sink, NumberedRecords(20, 150))
		check(t, want)
	})
	t.Run("blocks", func(t *testing.T) {
		block := NumberedRecords(200, 201)
		block[0].Body = []byte("x1\n\nx3\nx4")
		write(t, sink, block)
		want = append(want, "x1", "", "x3", "x4")
		const manyLines = 3 * 8192 // A sink that fills a database table needs several batches for this many.
		large := NumberedRecords(201, 203)
		large[0].Body = []byte(strings.Repeat("y\n", manyLines) + "y")
		large[1].Body = []byte(strings.Repeat("z", 1<<20))
		write(t, sink, large)
		for range manyLines + 1 {
			want = append(want, "y")
		}
		want = append(want, string(large[1].Body))
		check(t, want)
	})
	t.Run("poison", func(t *testing.T) {
		if st.Bad == "" {
			t.Skip("it takes everything")
		}
		records := NumberedRecords(300, 310)
		records[4].Body = []byte(st.Bad)
		if err := sink.WriteNew(t.Context(), records); stream.ExitCode(err) != 65 { // 65 (EX_DATAERR) is a bad record, as from stream.Poison
			t.Errorf("error %v, want a Poison", err)
		}
		if !st.Alone {
			check(t, want)
		}
		for i := range records {
			err := sink.WriteNew(t.Context(), records[i:i+1])
			if (err != nil) != (i == 4) {
				t.Errorf("record %d alone: %v", i, err)
			}
		}
		want = append(append(want, NumberedBodies(300, 304)...), NumberedBodies(305, 310)...)
		check(t, want)
		if st.Alone {
			return
		}
		block := NumberedRecords(310, 311)
		block[0].Body = []byte("l1\n" + st.Bad + "\nl3\nl4\n" + st.Bad + "\n" + st.Bad)
		err := sink.WriteNew(t.Context(), block)
		if stream.ExitCode(err) != 65 || !strings.HasPrefix(err.Error(), "line 2 of the record: ") {
			t.Errorf("error %v, want a Poison of line 2 and others", err)
		}
		want = append(want, "l1", "l3", "l4")
		check(t, want)
	})
	t.Run("cancelled", func(t *testing.T) {
		cause := errors.New("why")
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		if err := sink.Sink.Write(ctx, NumberedRecords(400, 401), stream.Seen{}); !errors.Is(err, cause) {
			t.Errorf("error %v, want %v", err, cause)
		}
	})
	if st.Kill == nil {
		return
	}
	t.Run("killed", func(t *testing.T) {
		st.Kill()
		if err := sink.Sink.Write(t.Context(), NumberedRecords(500, 600), stream.Seen{}); stream.ExitCode(err) != 75 { // the exit code of stream.Retry
			t.Errorf("error %v, want a Retry", err)
		} else {
			t.Log(err)
		}
		done := make(chan error, 1)
		go func() { done <- sink.WriteNew(t.Context(), NumberedRecords(500, 600)) }() // WriteNew has a timeout.
		st.Start()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		want = append(want, NumberedBodies(500, 600)...)
		check(t, want)
	})
	t.Run("frozen", func(t *testing.T) {
		st.Freeze()
		done := make(chan error, 1)
		go func() { done <- sink.WriteNew(t.Context(), NumberedRecords(600, 700)) }() // WriteNew has a timeout.
		select {
		case err := <-done:
			t.Errorf("a frozen server took it: %v", err)
		case <-time.After(time.Second):
		}
		st.Thaw()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		want = append(want, NumberedBodies(600, 700)...)
		check(t, want)
	})
	if err := sink.Close(); err != nil {
		t.Error(err)
	}
}
