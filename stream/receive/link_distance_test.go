package receive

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
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// wanConn is one end of a simulated network path with a round-trip time and a bandwidth. Like QUIC, it buffers the
// bytes that the other end has not read.
type wanConn struct {
	net.Conn
	rtt     time.Duration
	perByte time.Duration
}

func (c wanConn) RoundTrip() time.Duration { return c.rtt }

func (c wanConn) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * c.perByte)
	return c.Conn.Write(p)
}

// useWAN makes the rig's links use wanConns. It returns a counter of the bytes in transit.
func (r *testRig) useWAN(rtt, perByte time.Duration) *atomic.Int64 {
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
				packets <- packet{bytes.Clone(buf[:n]), time.Now().Add(rtt / 2)}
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
		return wanConn{a, rtt, perByte}, wanConn{b, rtt, perByte}
	}
	return unread
}

// sampleData is a Reader of records that are sliced from text or from random bytes. It is also the Handler that
// receives them.
type sampleData struct {
	numberedReader
	data           []byte
	size           int
	sent, received atomic.Uint64 // sums of the bodies' hashes
}

func newSampleData(n, size int, text bool) *sampleData {
	s, random := &sampleData{numberedReader: numberedReader{n: n}, size: size}, rand.New(rand.NewPCG(1, 2))
	for len(s.data) < size+1<<20 {
		if text {
			s.data = fmt.Appendf(s.data, `{"user":"user-%d","path":"/items/%d","status":200,"cached":false}`+"\n", random.IntN(999), random.IntN(9999))
		} else {
			s.data = binary.LittleEndian.AppendUint64(s.data, random.Uint64())
		}
	}
	return s
}

func (s *sampleData) Next(context.Context) (stream.Out, stream.Position, error) {
	if s.at == s.n {
		return stream.Out{}, nil, io.EOF
	}
	body := s.data[s.at*s.size%(1<<20):][:s.size]
	s.at++
	s.sent.Add(xxh3.Hash(body))
	return stream.Out{Body: body}, nil, nil
}

func (s *sampleData) Handle(_ context.Context, b *stream.Batch) error {
	for _, r := range b.Records {
		s.received.Add(r.ID.Sum)
	}
	return nil
}

// wanRun is a tap and a sink on two distant nodes.
type wanRun struct {
	r          *testRig
	tap        *send.Outlet
	sink       *Inlet
	tapBudget  *datapath.Budget
	sinkBudget *datapath.Budget
	unread     *atomic.Int64
	compress   topology.Compression
}

func newWANRun(t *testing.T, rtt, perByte time.Duration) *wanRun {
	f := &wanRun{r: newTestRig(t), tapBudget: datapath.NewBudget(0), sinkBudget: datapath.NewBudget(0)}
	f.unread = f.r.useWAN(rtt, perByte)
	return f
}

func (f *wanRun) start(s *sampleData) chan error {
	f.tap = f.r.outlet("tap", f.tapBudget, "", "sink")
	f.tap.Route(map[topology.Edge]topology.Route{{From: "tap", To: "sink"}: {Compress: f.compress}})
	f.sink = f.r.inlet(InletConfig{Role: "sink", Handler: s, Serial: true, Budget: f.sinkBudget})
	f.r.link(f.tap, "tap", "sink", f.sink, "n1")
	_, done := f.r.source(f.tap, f.tapBudget, s)
	return done
}

// run returns the throughput in megabytes per second of virtual time.
func (f *wanRun) run(s *sampleData) float64 {
	began := time.Now()
	if err := <-f.start(s); err != nil || s.received.Load() != s.sent.Load() {
		f.r.t.Errorf("other records came than were sent: %v", err)
	}
	return float64(s.n*s.size) / 1e6 / time.Since(began).Seconds()
}

func TestCompression(t *testing.T) {
	tier.Slow(t)
	const fast, slow = 3, 80 // nanoseconds per byte
	for _, c := range []struct {
		how         topology.Compression
		text        bool
		size        int
		perByte     time.Duration
		least, most float64 // compression ratio
	}{
		{"off", true, 1000, slow, 1, 1}, {"s2", true, 1000, slow, 3, 7}, {"zstd", true, 1000, fast, 8, 20},
		{"", true, 1000, fast, 3, 7}, {"auto", true, 1000, slow, 8, 20}, {"", true, 1000, 1, 1, 1.3},
		{"", false, 1000, slow, 1, 1}, {"zstd", false, 1000, fast, 1, 1},
		{"s2", true, 3*wire.PartBytes + 5, fast, 3, 7}, {"zstd", true, 3*wire.PartBytes - 20, fast, 8, 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newWANRun(t, 0, c.perByte)
			f.compress = c.how
			f.run(newSampleData(12<<20/c.size, c.size, c.text))
			st := f.tap.Stats()[0]
			if ratio := float64(st.BatchBytes) / float64(st.WireBytes); !(ratio >= c.least && ratio <= c.most) {
				t.Errorf("%+v: the ratio is %.2f", c, ratio)
			}
			f.r.stop()
		})
	}
}

// The last compressed part of a batch may have any size.
func TestLastCompressedPartOfAnySize(t *testing.T) {
	b, text := datapath.NewBudget(0), newSampleData(0, 0, true).data
	for _, with := range []wire.Codec{wire.CodecS2, wire.CodecZstd} {
		for _, last := range []int{1, 2, 15, 255, 256, 1024, 1025, 64 << 10, wire.PartBytes - 1, wire.PartBytes} {
			c, body := b.Codecs.Get(), text[:wire.PartBytes+last]
			frames := bytes.Clone(c.Compress(with, body[:wire.PartBytes], len(body)))
			frames = append(frames, c.Compress(with, body[wire.PartBytes:], len(body))...)
			got, err := readCompressedBatch(bufio.NewReader(bytes.NewReader(frames)), b, stream.RecordBytesMax)
			if err != nil || !bytes.Equal(got.Data[wire.HeaderBytes:], body) {
				t.Errorf("codec %d, a last part of %d bytes: other bytes came, or %v", with, last, err)
			}
		}
	}
}

// A compressed batch that declares a wrong size is rejected, without allocating that size.
func TestCompressedBatchWithWrongSizeIsRejected(t *testing.T) {
	part := func(with wire.Codec, has, claims int) []byte {
		return bytes.Clone(new(linkio.CodecPool).Get().Compress(with, make([]byte, has), claims))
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
		_, err := readCompressedBatch(bufio.NewReader(bytes.NewReader(frames)), datapath.NewBudget(0), stream.RecordBytesMax)
		runtime.ReadMemStats(&after)
		if !errors.Is(err, wire.ErrBad) && !errors.Is(err, wire.ErrLarge) || after.TotalAlloc-before.TotalAlloc > 1<<30 {
			t.Errorf("%s: %v, after %d bytes were allocated", name, err, after.TotalAlloc-before.TotalAlloc)
		}
	}
}

// With a round trip of 50 ms, the LAN limits would allow only 10 MB/s. An idle link releases its enlarged window.
func TestWindowsGrowWithRoundTrip(t *testing.T) {
	tier.Slow(t)
	for _, size := range []int{400, 16 << 10} {
		synctest.Test(t, func(t *testing.T) {
			f := newWANRun(t, 50*time.Millisecond, 5)
			if rate := f.run(newSampleData(64<<20/size, size, false)); rate < 50 || f.tap.Stats()[0].MemoryLimited != nil {
				t.Errorf("records of %d bytes go at %.0f MB/s; cramped: %v", size, rate, f.tap.Stats()[0].MemoryLimited)
			}
			time.Sleep(time.Minute)
			if held := f.sinkBudget.Held(); held != 0 {
				t.Errorf("the idle link holds %d bytes at its receiver", held)
			}
			f.r.stop()
		})
	}
}

// delayedHandler is a handler whose calls take a moment. In virtual time, other handlers take no time at all, and
// therefore get one record per batch.
type delayedHandler struct{ stream.Handler }

func (h delayedHandler) Handle(ctx context.Context, b *stream.Batch) error {
	time.Sleep(time.Microsecond)
	return h.Handler.Handle(ctx, b)
}

// A tap's window adapts to a distant link further downstream, although its own link is short.
func TestDistanceDownstream(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r, b, s := newTestRig(t), datapath.NewBudget(0), newSampleData(200_000, 100, false)
		tap, mid := r.outlet("tap", b, "", "map"), r.outlet("map", b, "", "sink")
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Outlet: mid, Budget: b, Capacity: 2048,
			Handler: delayedHandler{passThrough}}), "n1")
		r.useWAN(50*time.Millisecond, 5)
		r.link(mid, "map", "sink", r.inlet(InletConfig{Role: "sink", Handler: s, Serial: true}), "n2")
		began := time.Now()
		_, done := r.source(tap, b, s)
		if err, near := <-done, 200_000/link.MaxWindowRecords*50*time.Millisecond; err != nil || time.Since(began) > near/2 {
			t.Errorf("%v after %v; the window of a LAN takes %v", err, time.Since(began), near)
		}
		r.stop()
	})
}

// Each end of a distant link reports when its memory limits the link. The records that queue up at a stopped role stay
// within its node's budget.
func TestDistantLinkStaysWithinBudget(t *testing.T) {
	for _, atPeer := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newWANRun(t, 50*time.Millisecond, 5)
			if atPeer {
				f.sinkBudget = datapath.NewBudget(1 << 20)
			} else {
				f.tapBudget = datapath.NewBudget(1 << 20)
			}
			f.start(newSampleData(1<<20, 16<<10, false))
			time.Sleep(1500 * time.Millisecond)
			if c := f.tap.Stats()[0].MemoryLimited; c == nil || *c != (datapath.MemoryLimited{Peer: "n1", RoundTrip: 50 * time.Millisecond, AtPeer: atPeer}) {
				t.Errorf("with little memory at the peer: %v, the link is cramped: %+v", atPeer, c)
			}
			f.sink.Pause(true)
			time.Sleep(time.Minute)
			if unread, held := f.unread.Load(), f.sinkBudget.Held(); unread > wire.WindowBytes+held+256<<10 || held > f.sinkBudget.Max()/2 {
				t.Errorf("%d bytes are unread, and %d are held for them", unread, held)
			}
			if c := f.tap.Stats()[0].MemoryLimited; c != nil {
				t.Errorf("a link to a paused role is cramped: %+v", c)
			}
			f.r.stop()
		})
	}
}
