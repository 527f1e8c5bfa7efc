package receive

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/mux"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// These benchmarks send records back and forth between two processes, over real UDP on loopback with mutual TLS. The
// pipeline is tap → sink, or tap → map1 → map2 → sink. The even-numbered roles run in this process, and the
// odd-numbered ones in a second instance of the test binary.
//
//	go test ./stream -run '^$' -bench Hop
//	go test -tags figures ./stream -run TestHopFigures -v

const hopEnv = "WEIR_TEST_HOP" // holds the cluster secret; set only in the second process

func TestMain(m *testing.M) {
	if secret := os.Getenv(hopEnv); secret != "" {
		runRemoteProcess(secret)
		return
	}
	os.Exit(m.Run())
}

// benchProcess is one of the two processes. It has a mux, and the inlets to which links lead.
type benchProcess struct {
	mux    *mux.Mux
	id     topology.NodeID
	budget *datapath.Budget
	cancel context.CancelFunc
	ctx    context.Context
	group  sync.WaitGroup
	gen    atomic.Uint64
	keyed  bool // the edge of the next outlet has a key

	mu     sync.Mutex
	inlets map[string]*Inlet
}

func newBenchProcess(id topology.NodeID, secret []byte) (*benchProcess, string, error) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, "", err
	}
	m, err := mux.New(mux.Config{Conn: conn, Secret: secret, ID: id, Boot: 1})
	if err != nil {
		return nil, "", err
	}
	s := &benchProcess{mux: m, id: id, budget: datapath.NewBudget(0), inlets: make(map[string]*Inlet)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	m.Handle(mux.KindLink, func(ctx context.Context, p mux.Peer, c net.Conn) {
		l, err := Accept(c)
		if err != nil {
			return
		}
		s.mu.Lock()
		in := s.inlets[l.To]
		s.mu.Unlock()
		if in != nil {
			_ = in.Serve(ctx, l, p.ID)
		}
	})
	s.group.Go(func() { _ = m.Run(s.ctx) })
	return s, conn.LocalAddr().String(), nil
}

func (s *benchProcess) close() {
	s.cancel()
	s.group.Wait()
}

// outlet creates a role's outlet, with one link to the role named to on peer.
func (s *benchProcess) outlet(ctx context.Context, pipeline, role, to string, peer topology.NodeID, addr string, dropAcks bool) *send.Outlet {
	e := topology.Edge{From: role, To: to}
	o := send.NewOutlet(send.OutletConfig{
		Pipeline: pipeline, Role: role, Budget: s.budget, DropAcks: dropAcks,
	})
	if s.keyed {
		o.Route(routeTo(role, to, peer))
	}
	o.Revise([]topology.Edge{e}, "")
	s.group.Go(func() {
		for ctx.Err() == nil { // retry until the other process has the role
			conn, err := s.mux.Open(ctx, peer, addr, mux.KindLink)
			if err != nil {
				return
			}
			l := topology.Link{Pipeline: pipeline, Edge: e, From: s.id, To: peer}
			_ = o.Serve(ctx, conn, datapath.Hello{Link: l, Boot: 1, Generation: s.gen.Add(1)}, nil)
		}
	})
	return o
}

// copier is a handler that emits its input unchanged.
var copier = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error { return e.Emit(ctx, r.Out) })

func (s *benchProcess) inlet(role string, h stream.Handler, out *send.Outlet, dropAcks bool) {
	in := NewInlet(InletConfig{
		Role: role, Handler: h, Outlet: out, Budget: s.budget, Capacity: 512,
		Log: slog.New(slog.DiscardHandler), dropAcks: dropAcks,
	})
	s.group.Go(func() { _ = in.Run(s.ctx) })
	s.mu.Lock()
	s.inlets[role] = in
	s.mu.Unlock()
}

// discardHandler is the handler of the final roles. A role with "d" in its name also drops its acks.
var discardHandler = stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return nil })

// runRemoteProcess is the main function of the second process. It serves until its stdin is closed.
func runRemoteProcess(secret string) {
	raw, err := hex.DecodeString(secret)
	if err != nil {
		panic(err)
	}
	in := bufio.NewReader(os.Stdin)
	near, _ := in.ReadString('\n')
	s, addr, err := newBenchProcess("far", raw)
	if err != nil {
		panic(err)
	}
	quicAddr, stop := rawListen()
	defer stop()
	for _, d := range []bool{false, true} {
		name := map[bool]string{false: "", true: "d"}[d]
		s.inlet("sink"+name, discardHandler, nil, d)
		out := s.outlet(s.ctx, "bench", "map1"+name, "map2"+name, "near", strings.TrimSpace(near), d)
		s.inlet("map1"+name, copier, out, d)
	}
	fmt.Println(addr, quicAddr)
	_, _ = io.Copy(io.Discard, in)
	s.close()
}

// hopBench controls both processes from the first one.
type hopBench struct {
	*benchProcess
	addr, quicAddr string
}

func newHopBench(t testing.TB) *hopBench {
	secret := make([]byte, 32)
	_, _ = rand.Read(secret)
	s, addr, err := newBenchProcess("near", secret)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), hopEnv+"="+hex.EncodeToString(secret))
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stdin.Close()
		_ = cmd.Wait()
		s.close()
	})
	fmt.Fprintln(stdin, addr)
	h := &hopBench{benchProcess: s}
	if _, err := fmt.Fscan(stdout, &h.addr, &h.quicAddr); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"", "d"} {
		d := name != ""
		s.inlet("map2"+name, copier, s.outlet(s.ctx, "bench", "map2"+name, "sink"+name, "far", h.addr, d), d)
	}
	return h
}

// fixedSizeReader is a Reader that returns the same body until it is stopped.
type fixedSizeReader struct {
	body []byte
	stop atomic.Bool
}

func (r *fixedSizeReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.stop.Load() {
		return stream.Out{}, nil, io.EOF
	}
	return stream.Out{Body: r.body}, nil, nil
}

func (r *fixedSizeReader) Done(stream.Position, error) {}
func (r *fixedSizeReader) Close() error                { return nil }

// run sends records of the given size over n hops (one or three) for about d. It returns the acked records per second.
func (h *hopBench) run(t testing.TB, n, size int, d time.Duration, dropAcks bool) float64 {
	name, to := "", "sink"
	if dropAcks {
		name = "d"
	}
	if n == 3 {
		to = "map1"
	}
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	o := h.outlet(ctx, "bench", fmt.Sprint("tap", h.gen.Add(1)), to+name, "far", h.addr, dropAcks)
	r := &fixedSizeReader{body: make([]byte, size)}
	_, _ = rand.Read(r.body)
	s := send.NewSource(send.SourceConfig{ID: h.gen.Load(), Gen: 1, Reader: r, Outlet: o, Budget: h.budget})
	start := time.Now()
	timer := time.AfterFunc(d, func() { r.stop.Store(true) })
	defer timer.Stop()
	if err := s.Run(h.ctx, h.ctx); err != nil {
		t.Fatal(err)
	}
	return float64(s.Stats().Acked) / time.Since(start).Seconds()
}

// rawQUIC sends bytes over one plain quic-go stream, with mutual TLS, for about d. It returns the bytes per second.
func (h *hopBench) rawQUIC(t testing.TB, d time.Duration) float64 {
	ctx, cancel := context.WithTimeout(h.ctx, 10*time.Second)
	defer cancel()
	conn, err := quic.DialAddr(ctx, h.quicAddr, rawTLS(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.CloseWithError(0, "")
	s, err := conn.OpenStreamSync(ctx)
	if err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, wire.BatchBytes)
	sent := 0
	start := time.Now()
	for time.Since(start) < d {
		n, err := s.Write(buf)
		if err != nil {
			t.Fatal(err)
		}
		sent += n
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(s, buf[:1]); err != nil { // wait until the other process has read everything
		t.Fatal(err)
	}
	return float64(sent) / time.Since(start).Seconds()
}

func rawTLS() *tls.Config {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		panic(err)
	}
	cert := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, pub, key)
	if err != nil {
		panic(err)
	}
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		ClientAuth:   tls.RequireAnyClientCert, InsecureSkipVerify: true, NextProtos: []string{"raw"},
	}
}

func rawListen() (addr string, stop func()) {
	l, err := quic.ListenAddr("127.0.0.1:0", rawTLS(), nil)
	if err != nil {
		panic(err)
	}
	go func() { // exits on stop
		for {
			conn, err := l.Accept(context.Background())
			if err != nil {
				return
			}
			s, err := conn.AcceptStream(context.Background())
			if err != nil {
				continue
			}
			_, _ = io.CopyBuffer(struct{ io.Writer }{io.Discard}, s, make([]byte, dataReadBufferBytes))
			_, _ = s.Write([]byte{1})
			_ = s.Close()
		}
	}()
	return l.Addr().String(), func() { _ = l.Close() }
}

func BenchmarkHop(b *testing.B) {
	for _, bm := range []struct{ hops, size int }{{1, 128}, {1, 1024}, {3, 128}, {3, 1024}} {
		b.Run(fmt.Sprintf("hops=%d/size=%d", bm.hops, bm.size), func(b *testing.B) {
			h := newHopBench(b)
			for b.Loop() {
				rate := h.run(b, bm.hops, bm.size, time.Second, false)
				b.ReportMetric(rate, "records/s")
				b.ReportMetric(rate*float64(bm.size)/1e6, "MB/s")
			}
		})
	}
}

// TestHopFigures compares the throughput of a hop with that of a raw quic-go stream, and with a hop without acks. The
// variants alternate within one run.
func TestHopFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	const rounds, d = 5, time.Second
	h := newHopBench(t)
	for _, size := range []int{128, 1024} {
		var one, raw, ofRaw, ofUnacked, ofOne []float64
		for range rounds {
			r := h.rawQUIC(t, d)
			a := h.run(t, 1, size, d, false)
			u := h.run(t, 1, size, d, true)
			c := h.run(t, 3, size, d, false)
			one, raw = append(one, a), append(raw, r)
			ofRaw = append(ofRaw, a*float64(size)/r)
			ofUnacked = append(ofUnacked, a/u)
			ofOne = append(ofOne, c/a)
		}
		fmt.Printf("| %d bytes over one hop, two processes | %.2f M records/s, %.0f MB/s, %.2f of a raw quic-go stream (%.0f MB/s) |\n",
			size, median(one)/1e6, median(one)*float64(size)/1e6, median(ofRaw), median(raw)/1e6)
		fmt.Printf("| %d bytes: acked of the same without acks; three hops of one | %.2f; %.2f |\n", size, median(ofUnacked), median(ofOne))
		tier.AtLeast(t, fmt.Sprintf("%d bytes over one hop, share of a raw quic-go stream", size), median(ofRaw), 0.5)
		tier.AtLeast(t, fmt.Sprintf("%d bytes with acks, share of the rate without", size), median(ofUnacked), 0.9)
	}
}

// keyedTextReader is a Reader of text bodies in which each line has one of 1000 keys. It reads until it is stopped.
type keyedTextReader struct {
	fixedSizeReader
	all [][]byte
	at  int
}

func newKeyedTextReader(bodies, size, perBody int) *keyedTextReader {
	r := new(keyedTextReader)
	for key := range bodies {
		var body []byte
		for i := range perBody {
			line := fmt.Appendf(nil, "key-%d %d ", (key*perBody+i)*7919%1000, i)
			body = append(append(body, line...), strings.Repeat("x", size-len(line)-1)...)
			body = append(body, '\n')
		}
		r.all = append(r.all, body[:len(body)-1])
	}
	return r
}

func (r *keyedTextReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.stop.Load() {
		return stream.Out{}, nil, io.EOF
	}
	r.at = (r.at + 1) % len(r.all)
	return stream.Out{Body: r.all[r.at]}, nil, nil
}

// TestKeyedFigures compares the throughput of a keyed edge with that of a plain one. The variants alternate within one
// run.
func TestKeyedFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	const rounds, d = 5, time.Second
	h := newHopBench(t)
	run := func(r *keyedTextReader, keyed bool) float64 {
		r.stop.Store(false)
		ctx, cancel := context.WithCancel(h.ctx)
		defer cancel()
		role := fmt.Sprint("tap", h.gen.Add(1))
		h.keyed = keyed
		o := h.outlet(ctx, "bench", role, "sink", "far", h.addr, false)
		s := send.NewSource(send.SourceConfig{ID: h.gen.Load(), Gen: 1, Reader: r, Outlet: o, Budget: h.budget})
		defer time.AfterFunc(d, func() { r.stop.Store(true) }).Stop()
		start := time.Now()
		if err := s.Run(h.ctx, h.ctx); err != nil {
			t.Fatal(err)
		}
		return float64(s.Stats().Lines) / time.Since(start).Seconds()
	}
	for _, c := range []struct {
		what                  string
		bodies, size, perBody int
		want                  float64
	}{{"records of 128 bytes", 1000, 128, 1, 0.7}, {"blocks of 512 KiB", 8, 128, 4096, 0.8}} {
		r := newKeyedTextReader(c.bodies, c.size, c.perBody)
		var all, ratios []float64
		for range rounds {
			any, key := run(r, false), run(r, true)
			all, ratios = append(all, key), append(ratios, key/any)
		}
		fmt.Printf("| %s, with a key | %.2f M lines/s, %.2f of the same without one |\n", c.what, median(all)/1e6, median(ratios))
		tier.AtLeast(t, c.what+" with a key, share of the rate without", median(ratios), c.want)
	}
}

func median(xs []float64) float64 {
	s := slices.Sorted(slices.Values(xs))
	return s[len(s)/2]
}
