// Package storetest is the suite that the sinks of all stores pass.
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

// Store is a sink that keeps what it was given elsewhere, as its suite needs it.
type Store struct {
	Open func(t *testing.T) stream.Sink
	// Lines are all that the store has, sorted.
	Lines func(t *testing.T) []string
	Bad   string // a body that it cannot take; "" = there is none
	Alone bool   // of several records it takes those that it can, and of a block nothing
	// What follows is nil where there is no server.
	Kill, Start, Freeze, Thaw func()
}

// NumberedRecords are records of one source with the sequence numbers from lo to below hi, each with its
// own body.
func NumberedRecords(lo, hi int) []stream.Record {
	var rs []stream.Record
	for seq := lo; seq < hi; seq++ {
		body := fmt.Sprintf("record %06d", seq)
		rs = append(rs, stream.Record{
			ID:  stream.ID{Source: 7, Gen: 1 << 63, Seq: uint64(seq), Path: 1, Sum: 1<<64 - 1 - uint64(seq)},
			Out: stream.Out{Body: []byte(body)},
		})
	}
	return rs
}

// NumberedBodies are the lines of Numbered.
func NumberedBodies(lo, hi int) []string {
	var all []string
	for _, r := range NumberedRecords(lo, hi) {
		all = append(all, string(r.Body))
	}
	return all
}

// DedupSink is what SinkHandler is to a sink, in its simplest form: what it has seen are IDs.
type DedupSink struct {
	stream.Sink
	had map[string]bool
}

// NewDedupSink wraps a sink, and loads what it has seen.
func NewDedupSink(t *testing.T, s stream.Sink) *DedupSink {
	t.Helper()
	loaded, err := s.Load(t.Context(), 7)
	if err != nil {
		t.Fatal(err)
	}
	r := &DedupSink{s, make(map[string]bool)}
	for id := range slices.Chunk(loaded, store.IDBytes) {
		r.had[string(id)] = true
	}
	return r
}

// WriteNew writes the records that are new; a Retry is tried again for a while.
func (r *DedupSink) WriteNew(ctx context.Context, rs []stream.Record) error {
	var fresh []stream.Record
	seen := stream.Seen{Source: 7}
	for _, rec := range rs {
		if id := store.AppendID(nil, rec.ID); !r.had[string(id)] {
			fresh, seen.Bytes = append(fresh, rec), append(seen.Bytes, id...)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 90*time.Second)
	defer cancel()
	for {
		err := r.Sink.Write(ctx, fresh, seen)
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

// Run is the suite of all stores.
func Run(t *testing.T, st Store) {
	check := func(t *testing.T, want []string) {
		t.Helper()
		got := st.Lines(t)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("the store has %d lines, want %d: %.300q", len(got), len(want), got)
		}
	}
	write := func(t *testing.T, r *DedupSink, rs []stream.Record) {
		t.Helper()
		if err := r.WriteNew(t.Context(), rs); err != nil {
			t.Fatal(err)
		}
	}
	want := NumberedBodies(0, 150)
	r := NewDedupSink(t, st.Open(t))
	t.Run("written again by another", func(t *testing.T) {
		write(t, r, NumberedRecords(0, 50))
		write(t, r, NumberedRecords(50, 100))
		// Nobody closes it: its process was killed, and what it wrote last comes again.
		r = NewDedupSink(t, st.Open(t))
		write(t, r, NumberedRecords(20, 150))
		check(t, want)
	})
	t.Run("blocks", func(t *testing.T) {
		block := NumberedRecords(200, 201)
		block[0].Body = []byte("x1\n\nx3\nx4")
		write(t, r, block)
		want = append(want, "x1", "", "x3", "x4")
		const manyLines = 3 * 8192 // A table gets them in several batches.
		large := NumberedRecords(201, 203)
		large[0].Body = []byte(strings.Repeat("y\n", manyLines) + "y")
		large[1].Body = []byte(strings.Repeat("z", 1<<20))
		write(t, r, large)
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
		rs := NumberedRecords(300, 310)
		rs[4].Body = []byte(st.Bad)
		if err := r.WriteNew(t.Context(), rs); stream.ExitCode(err) != 65 {
			t.Errorf("error %v, want a Poison", err)
		}
		if !st.Alone {
			check(t, want)
		}
		for i := range rs {
			err := r.WriteNew(t.Context(), rs[i:i+1])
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
		err := r.WriteNew(t.Context(), block)
		if stream.ExitCode(err) != 65 || !strings.HasPrefix(err.Error(), "line 2 of it: ") {
			t.Errorf("error %v, want a Poison of line 2 and others", err)
		}
		want = append(want, "l1", "l3", "l4")
		check(t, want)
	})
	t.Run("cancelled", func(t *testing.T) {
		why := errors.New("why")
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(why)
		if err := r.Sink.Write(ctx, NumberedRecords(400, 401), stream.Seen{}); !errors.Is(err, why) {
			t.Errorf("error %v, want %v", err, why)
		}
	})
	if st.Kill == nil {
		return
	}
	t.Run("killed", func(t *testing.T) {
		st.Kill()
		if err := r.Sink.Write(t.Context(), NumberedRecords(500, 600), stream.Seen{}); stream.ExitCode(err) != 75 {
			t.Errorf("error %v, want a Retry", err)
		} else {
			t.Log(err)
		}
		done := make(chan error, 1)
		go func() { done <- r.WriteNew(t.Context(), NumberedRecords(500, 600)) }() // ended by its time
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
		go func() { done <- r.WriteNew(t.Context(), NumberedRecords(600, 700)) }() // ended by its time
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
	if err := r.Close(); err != nil {
		t.Error(err)
	}
}
