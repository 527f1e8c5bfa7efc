package stream

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/tier"
	"weir/stream/wire"
	"weir/topology"
)

// farConn is one end of a path with a round trip and a rate. Like QUIC, it buffers what the other end has not read.
type farConn struct {
	net.Conn
	trip    time.Duration
	perByte time.Duration
}

func (c farConn) RoundTrip() time.Duration { return c.trip }

func (c farConn) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * c.perByte)
	return c.Conn.Write(p)
}

// far makes the links of a rig cross such a path, and returns the count of the bytes on it.
func (r *rig) far(trip, perByte time.Duration) *atomic.Int64 {
	unread := new(atomic.Int64)
	type packet struct {
		b   []byte
		due time.Time
	}
	carry := func(from, to net.Conn) {
		packets := make(chan packet, 1<<12)
		r.group.Go(func() {
			defer close(packets)
			for buf := make([]byte, 256<<10); ; {
				n, err := from.Read(buf)
				if err != nil {
					return
				}
				unread.Add(int64(n))
				packets <- packet{bytes.Clone(buf[:n]), time.Now().Add(trip / 2)}
			}
		})
		r.group.Go(func() {
			defer to.Close()
			for p := range packets {
				time.Sleep(time.Until(p.due))
				_, _ = to.Write(p.b)
				unread.Add(-int64(len(p.b)))
			}
		})
	}
	r.pipe = func() (net.Conn, net.Conn) {
		a, nearA := net.Pipe()
		b, nearB := net.Pipe()
		carry(nearA, nearB)
		carry(nearB, nearA)
		return farConn{a, trip, perByte}, farConn{b, trip, perByte}
	}
	return unread
}

// samples is a Reader of records that are cut from text, or from random bytes. It is also the handler that gets them.
type samples struct {
	numbers
	data       []byte
	size       int
	sent, came atomic.Uint64 // sums of hashes
}

func newSamples(n, size int, text bool) *samples {
	s, random := &samples{numbers: numbers{n: n}, size: size}, rand.New(rand.NewPCG(1, 2))
	for len(s.data) < size+1<<20 {
		if text {
			s.data = fmt.Appendf(s.data, `{"user":"user-%d","path":"/items/%d","status":200,"cached":false}`+"\n", random.IntN(999), random.IntN(9999))
		} else {
			s.data = binary.LittleEndian.AppendUint64(s.data, random.Uint64())
		}
	}
	return s
}

func (s *samples) Next(context.Context) (Out, Position, error) {
	if s.at == s.n {
		return Out{}, nil, io.EOF
	}
	body := s.data[s.at*s.size%(1<<20):][:s.size]
	s.at++
	s.sent.Add(xxh3.Hash(body))
	return Out{Body: body}, nil, nil
}

func (s *samples) Handle(_ context.Context, b *Batch) error {
	for _, r := range b.Records {
		s.came.Add(r.ID.Sum)
	}
	return nil
}

// farRun is a tap and a sink on two nodes.
type farRun struct {
	r        *rig
	tap      *Outlet
	sink     *Inlet
	here     *Budget
	there    *Budget
	unread   *atomic.Int64
	compress topology.Compression
}

func newFarRun(t *testing.T, trip, perByte time.Duration) *farRun {
	f := &farRun{r: newRig(t), here: NewBudget(0), there: NewBudget(0)}
	f.unread = f.r.far(trip, perByte)
	return f
}

func (f *farRun) start(s *samples) chan error {
	f.tap = f.r.outlet("tap", f.here, "", "sink")
	f.tap.Route(map[topology.Edge]topology.Route{{From: "tap", To: "sink"}: {Compress: f.compress}})
	f.sink = f.r.inlet(InletConfig{Role: "sink", Handler: s, Serial: true, Budget: f.there})
	f.r.link(f.tap, "tap", "sink", f.sink, "n1")
	_, done := f.r.source(f.tap, f.here, s)
	return done
}

// run returns the megabytes a second, on the clock of the bubble.
func (f *farRun) run(s *samples) float64 {
	began := time.Now()
	if err := <-f.start(s); err != nil || s.came.Load() != s.sent.Load() {
		f.r.t.Errorf("other records came than were sent: %v", err)
	}
	return float64(s.n*s.size) / 1e6 / time.Since(began).Seconds()
}

func TestCompression(t *testing.T) {
	tier.Slow(t)
	const fast, slow = 3, 80 // ns a byte
	for _, c := range []struct {
		how         topology.Compression
		text        bool
		size        int
		perByte     time.Duration
		least, most float64 // ratio
	}{
		{"off", true, 1000, slow, 1, 1}, {"s2", true, 1000, slow, 3, 7}, {"zstd", true, 1000, fast, 8, 20},
		{"", true, 1000, fast, 3, 7}, {"auto", true, 1000, slow, 8, 20}, {"", true, 1000, 1, 1, 1.3},
		{"", false, 1000, slow, 1, 1}, {"zstd", false, 1000, fast, 1, 1},
		{"s2", true, 3*wire.PartBytes + 5, fast, 3, 7}, {"zstd", true, 3*wire.PartBytes - 20, fast, 8, 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFarRun(t, 0, c.perByte)
			f.compress = c.how
			f.run(newSamples(12<<20/c.size, c.size, c.text))
			st := f.tap.Stats()[0]
			if ratio := float64(st.BatchBytes) / float64(st.WireBytes); !(ratio >= c.least && ratio <= c.most) {
				t.Errorf("%+v: the ratio is %.2f", c, ratio)
			}
			f.r.stop()
		})
	}
}

// The last part of a batch may have any size.
func TestLastPart(t *testing.T) {
	b, text := NewBudget(0), newSamples(0, 0, true).data
	for _, with := range []wire.Codec{wire.CodecS2, wire.CodecZstd} {
		for _, last := range []int{1, 2, 15, 255, 256, 1024, 1025, 64 << 10, wire.PartBytes - 1, wire.PartBytes} {
			c, body := b.codecs.get(), text[:wire.PartBytes+last]
			frames := bytes.Clone(c.compress(with, body[:wire.PartBytes], len(body)))
			frames = append(frames, c.compress(with, body[wire.PartBytes:], len(body))...)
			got, err := readParts(bufio.NewReader(bytes.NewReader(frames)), b, RecordBytesMax)
			if err != nil || !bytes.Equal(got.buf[wire.HeaderBytes:], body) {
				t.Errorf("codec %d, a last part of %d bytes: other bytes came, or %v", with, last, err)
			}
		}
	}
}

// A batch that lies about its size is refused, and nothing of that size is allocated.
func TestCompressedSizes(t *testing.T) {
	part := func(with wire.Codec, has, claims int) []byte {
		return bytes.Clone(new(codecs).get().compress(with, make([]byte, has), claims))
	}
	withData := func(with wire.Codec, data ...byte) []byte {
		b := append(make([]byte, wire.PartPrefix), data...)
		wire.FinishPart(b, with, 1000)
		return b
	}
	huge := part(wire.CodecS2, 1000, 0)
	copy(huge[wire.HeaderBytes+1:], "\xff\xff\xff\xff")
	for name, frames := range map[string][]byte{
		"a batch of 4 GiB":        huge,
		"a frame of 4 GiB":        {byte(wire.TypePart), 0xff, 0xff, 0xff, 0xff},
		"a block of 4 GiB":        withData(wire.CodecS2, 0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0),
		"a zstd frame of 4 GiB":   withData(wire.CodecZstd, 0x28, 0xb5, 0x2f, 0xfd, 0xa0, 0xff, 0xff, 0xff, 0xff, 1, 0, 0),
		"more than it says, s2":   part(wire.CodecS2, 2000, 1000),
		"more than it says, zstd": part(wire.CodecZstd, 2000, 1000),
		"less than it says, s2":   part(wire.CodecS2, 999, 1000),
		"less than it says, zstd": part(wire.CodecZstd, 999, 1000),
		"an unknown codec":        withData(3, 0),
		"parts of two batches":    append(part(wire.CodecS2, wire.PartBytes, wire.PartBytes+20), part(wire.CodecS2, 20, 20)...),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := readParts(bufio.NewReader(bytes.NewReader(frames)), NewBudget(0), RecordBytesMax)
		runtime.ReadMemStats(&after)
		if !errors.Is(err, wire.ErrBad) && !errors.Is(err, wire.ErrLarge) || after.TotalAlloc-before.TotalAlloc > 1<<30 {
			t.Errorf("%s: %v, after %d bytes were allocated", name, err, after.TotalAlloc-before.TotalAlloc)
		}
	}
}

// With 50 ms of round trip, the limits of a LAN would allow 10 MB/s. An idle link gives its window back.
func TestDistance(t *testing.T) {
	tier.Slow(t)
	for _, size := range []int{400, 16 << 10} {
		synctest.Test(t, func(t *testing.T) {
			f := newFarRun(t, 50*time.Millisecond, 5)
			if rate := f.run(newSamples(64<<20/size, size, false)); rate < 50 || f.tap.Stats()[0].Cramped != nil {
				t.Errorf("records of %d bytes go at %.0f MB/s; cramped: %v", size, rate, f.tap.Stats()[0].Cramped)
			}
			time.Sleep(time.Minute)
			if held := f.there.Held(); held != 0 {
				t.Errorf("the idle link holds %d bytes at its receiver", held)
			}
			f.r.stop()
		})
	}
}

// takesTime is a handler whose calls take a moment. On the clock of a bubble others take none, and so get one record at a time.
type takesTime struct{ Handler }

func (h takesTime) Handle(ctx context.Context, b *Batch) error {
	time.Sleep(time.Microsecond)
	return h.Handler.Handle(ctx, b)
}

// A tap's window follows a far link downstream of its own, near one.
func TestDistanceDownstream(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r, b, s := newRig(t), NewBudget(0), newSamples(200_000, 100, false)
		tap, mid := r.outlet("tap", b, "", "map"), r.outlet("map", b, "", "sink")
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Outlet: mid, Budget: b, Capacity: 2048,
			Handler: takesTime{pass}}), "n1")
		r.far(50*time.Millisecond, 5)
		r.link(mid, "map", "sink", r.inlet(InletConfig{Role: "sink", Handler: s, Serial: true}), "n2")
		began := time.Now()
		_, done := r.source(tap, b, s)
		if err, near := <-done, 200_000/windowRecords*50*time.Millisecond; err != nil || time.Since(began) > near/2 {
			t.Errorf("%v after %v; the window of a LAN takes %v", err, time.Since(began), near)
		}
		r.stop()
	})
}

// Each end says when its memory limits a far link. What waits before a role that has stopped is within the memory of its node.
func TestFarLinkWithinMemory(t *testing.T) {
	for _, atPeer := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFarRun(t, 50*time.Millisecond, 5)
			if atPeer {
				f.there = NewBudget(1 << 20)
			} else {
				f.here = NewBudget(1 << 20)
			}
			f.start(newSamples(1<<20, 16<<10, false))
			time.Sleep(1500 * time.Millisecond)
			if c := f.tap.Stats()[0].Cramped; c == nil || *c != (Cramped{"n1", 50 * time.Millisecond, atPeer}) {
				t.Errorf("with little memory at the peer: %v, the link is cramped: %+v", atPeer, c)
			}
			f.sink.Pause(true)
			time.Sleep(time.Minute)
			if unread, held := f.unread.Load(), f.there.Held(); unread > wire.WindowBytes+held+256<<10 || held > f.there.Max()/2 {
				t.Errorf("%d bytes are unread, and %d are held for them", unread, held)
			}
			if c := f.tap.Stats()[0].Cramped; c != nil {
				t.Errorf("a link to a paused role is cramped: %+v", c)
			}
			f.r.stop()
		})
	}
}
