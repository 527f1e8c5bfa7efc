package receive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// A Peek samples records up to its limit and counts the rest. It delays nothing, whether or not Take is called.
func TestPeek(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		defer r.stop()
		out := r.outlet("tap", datapath.NewBudget(0), topology.SendCopy, "sink")
		edge := topology.Edge{From: "tap", To: "sink"}
		if _, err := out.Peek(topology.Edge{From: "tap", To: "elsewhere"}); !errors.Is(err, stream.ErrNoEdge) {
			t.Errorf("no such edge: %v", err)
		}
		var peeks []*send.Peek
		for range maxPeeksPerEdge {
			p, err := out.Peek(edge)
			if err != nil {
				t.Fatal(err)
			}
			peeks = append(peeks, p)
		}
		if _, err := out.Peek(edge); !errors.Is(err, stream.ErrBusy) {
			t.Errorf("one more: %v", err)
		}
		for _, p := range peeks[1:] {
			p.Close()
		}
		in, _ := r.sink("sink", &memorySink{})
		r.link(out, "tap", "sink", in, "b")
		const n = 3 * maxPeekRecords
		_, done := r.source(out, datapath.NewBudget(0), &oversizedReader{numberedReader{n: n}})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		seen, missed := peeks[0].Take()
		if len(seen) != maxPeekRecords || missed != n-maxPeekRecords {
			t.Errorf("%d seen, %d missed of %d", len(seen), missed, n)
		}
		if string(seen[0].Body) != "record 0" || seen[0].ID.Seq != 0 || seen[2].ID.Seq != 2 {
			t.Errorf("the first is %+v", seen[0])
		}
		if seen[1].Bytes != datapath.PeekBytesMax+1 || len(seen[1].Body) != datapath.PeekBytesMax {
			t.Errorf("of %d bytes %d seen as %d", datapath.PeekBytesMax+1, len(seen[1].Body), seen[1].Bytes)
		}
		if seen, missed := peeks[0].Take(); len(seen) != 0 || missed != 0 {
			t.Errorf("again %d, %d", len(seen), missed)
		}
	})
}

// oversizedReader is a numberedReader whose second record is larger than a Peek shows.
type oversizedReader struct{ numberedReader }

func (r *oversizedReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, mark, err := r.numberedReader.Next(ctx)
	if r.at == 2 {
		out.Body = make([]byte, datapath.PeekBytesMax+1)
	}
	return out, mark, err
}

// BenchmarkPeek compares an edge whose Peek is polled as often as a node does with an edge that has no Peek. The two
// alternate, with 128-byte records over in-memory links.
func BenchmarkPeek(b *testing.B) {
	for _, looks := range []bool{false, true} {
		b.Run(fmt.Sprintf("looks=%v", looks), func(b *testing.B) {
			r := newTestRig(b)
			defer r.stop()
			out := r.outlet("tap", datapath.NewBudget(0), topology.SendCopy, "sink")
			in := r.inlet(InletConfig{Role: "sink", Handler: sinkhandler.New(sinkhandler.Config{Sink: discardSink{}}), Serial: true})
			r.link(out, "tap", "sink", in, "b")
			if looks {
				p, err := out.Peek(topology.Edge{From: "tap", To: "sink"})
				if err != nil {
					b.Fatal(err)
				}
				r.group.Go(func() { // exits when the rig stops
					for tick := time.NewTicker(50 * time.Millisecond); ; p.Take() {
						select {
						case <-tick.C:
						case <-r.ctx.Done():
							return
						}
					}
				})
			}
			b.SetBytes(128)
			_, done := r.source(out, datapath.NewBudget(0), &repeatingReader{n: b.N})
			if err := <-done; err != nil {
				b.Fatal(err)
			}
		})
	}
}

// repeatingReader is a Reader of n identical records of 128 bytes.
type repeatingReader struct{ n int }

func (r *repeatingReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.n == 0 {
		return stream.Out{}, nil, io.EOF
	}
	r.n--
	return stream.Out{Body: repeatedBody[:]}, nil, nil
}

func (r *repeatingReader) Done(stream.Position, error) {}
func (r *repeatingReader) Close() error                { return nil }

var repeatedBody [128]byte
