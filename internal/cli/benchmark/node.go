package benchmark

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/platform"
	"weir/internal/benchharness"
	"weir/internal/exitcode"
	"weir/node"
	"weir/node/api"
	"weir/node/bench"
	"weir/topology"
)

const (
	// copyCapacity is the capacity of copying roles: two full hand-overs, since a copy is
	// done in less than a microsecond.
	copyCapacity = 512
	// orderWait is how long an order may take beyond its time: a cluster comes up first.
	orderWait = 10 * time.Second
)

// seat is what a process of a benchmark is.
type seat benchharness.ChildConfig

// role is the name of the seat's role.
func (s seat) role() string {
	switch s.Index {
	case 0:
		return "tap"
	case s.Hops:
		return "sink"
	}
	return fmt.Sprintf("copy%d", s.Index)
}

// Serve is one process of a benchmark. It reads its seat and then orders from stdin, and answers on stdout.
func Serve(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	in, out := json.NewDecoder(stdin), json.NewEncoder(stdout)
	var s seat
	if err := in.Decode(&s); err != nil {
		return exitcode.Errorf(exitcode.Usage, "bench-node is what bench starts: use weir bench")
	}
	if s.Corpus {
		_, err := stdout.Write(corpus(s.Data, s.Size))
		return err
	}
	if err := s.run(ctx, in, out); err != nil {
		_ = out.Encode(benchharness.Response{Error: err.Error()}) // the parent reports it, or has gone
	}
	return nil
}

// worker is a process of a bench at work.
type worker struct {
	tap  *bench.Tap  // used at the first seat
	bulk *bench.Tap  // likewise, if there is a second edge
	sink *bench.Sink // used at the last
}

// run runs a node until the orders end.
func (s seat) run(ctx context.Context, in *json.Decoder, out *json.Encoder) error {
	b := worker{sink: new(bench.Sink)}
	if s.Index == 0 {
		data := corpus(s.Data, max(s.Size, s.Bulk))
		b.tap = bench.NewTapOf(data, s.Size)
		if s.Bulk > 0 {
			b.bulk = bench.NewTapOf(data, s.Bulk)
		}
	}
	n, err := node.New(s.config(b))
	if err != nil {
		return err
	}
	raw, err := bench.ListenRaw()
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return n.Run(ctx) })
	g.Go(func() error { return raw.Run(ctx) })
	err = out.Encode(benchharness.Response{Addr: n.Addr(), QUIC: raw.QUIC(), TLS: raw.TLS()})
	for err == nil {
		var o benchharness.Request
		if err = in.Decode(&o); err == nil {
			err = out.Encode(b.do(ctx, o))
		}
	}
	stop(node.ErrKilled) // all others end as well: nothing to leave in good order
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return errors.Join(err, g.Wait())
}

// config is the node of a seat.
func (s seat) config(b worker) node.Config {
	me := node.Role{Name: s.role()}
	switch s.Index {
	case 0:
		me.Tap = b.tap
	case s.Hops:
		me.Sink = b.sink
	default:
		me.Handler, me.Capacity = bench.Copy(), copyCapacity
	}
	c := node.Config{
		ID: topology.NodeID(s.role()), Roles: []node.Role{me}, Secret: s.Secret, Listen: net.JoinHostPort(cmp.Or(s.Host, "127.0.0.1"), "0"),
		Pipelines: []topology.Pipeline{pipeline(s)}, Voters: 1, HTTP: api.TCP{Addr: s.HTTP},
	}
	switch {
	case b.bulk != nil:
		c.Roles = append(c.Roles, node.Role{Name: "bulktap", Tap: b.bulk})
	case s.Bulk > 0 && s.Index == s.Hops:
		c.Roles = append(c.Roles, node.Role{Name: "bulksink", Sink: new(bench.Sink)})
	}
	if s.Join != "" {
		c.Join, c.Pipelines, c.HTTP = []string{s.Join}, nil, api.TCP{}
	}
	return c
}

// pipeline is tap -> copy1 -> ... -> sink, and bulktap -> bulksink if there is a second edge.
func pipeline(s seat) topology.Pipeline {
	p := topology.Pipeline{Name: "bench", Version: 1}
	if largest := max(s.Size, s.Bulk); largest > 1<<20 { // Smaller records are measured with the default limit.
		p.RecordMax = largest
	}
	for i := range s.Hops + 1 {
		s.Index = i
		r := topology.Role{Name: s.role(), Kind: topology.KindGo}
		switch i {
		case 0:
			r.Kind = topology.KindTap
		case s.Hops:
			r.Kind = topology.KindSink
		}
		if i > 0 {
			p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: p.Roles[i-1].Name, To: r.Name})
		}
		p.Roles = append(p.Roles, r)
	}
	if s.Bulk > 0 {
		p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: "bulktap", To: "bulksink"})
		p.Roles = append(p.Roles, topology.Role{Name: "bulktap", Kind: topology.KindTap}, topology.Role{Name: "bulksink", Kind: topology.KindSink})
	}
	if with := topology.Compression(s.Compress); with != "" && with != topology.CompressAuto {
		for _, e := range p.Graph.Edges {
			p.Compress = append(p.Compress, topology.EdgeCompress{Edge: e, With: with})
		}
		slices.SortFunc(p.Compress, func(a, b topology.EdgeCompress) int { return strings.Compare(a.Edge.String(), b.Edge.String()) })
	}
	slices.SortFunc(p.Roles, func(a, b topology.Role) int { return strings.Compare(a.Name, b.Name) })
	return p
}

// do carries out an order.
func (b worker) do(ctx context.Context, o benchharness.Request) (a benchharness.Response) {
	ctx, cancel := context.WithTimeoutCause(ctx, o.For+cmp.Or(o.Wait, orderWait), errLate)
	defer cancel()
	var err error
	switch o.Do {
	case benchharness.OpCPU:
		a.CPU = platform.CPUTime()
	case benchharness.OpRecords:
		a, err = b.records(ctx, o)
	case benchharness.OpProfile:
		err = profile(o.File)
	case benchharness.OpLatencies:
		a = benchharness.LatencyResponse(b.sink.Lags())
	case benchharness.OpQUIC:
		a.BytesPerSecond, err = bench.PourQUIC(ctx, o.Addr, o.For)
	case benchharness.OpTLS:
		a.BytesPerSecond, err = bench.PourTLS(ctx, o.Addr, o.For)
	default:
		err = fmt.Errorf("unknown order %q", o.Do)
	}
	if err != nil {
		a.Error = err.Error()
	}
	return a
}

// records runs the tap, and that of the second edge at full load beside it.
func (b worker) records(ctx context.Context, o benchharness.Request) (a benchharness.Response, err error) {
	var g errgroup.Group
	if b.bulk != nil {
		g.Go(func() (err error) { // It ends with ctx at the latest.
			a.Bulk, a.BulkTook, err = b.bulk.Run(ctx, o.For, 0)
			return err
		})
	}
	a.Records, a.Took, err = b.tap.Run(ctx, o.For, o.Every)
	err = cmp.Or(err, g.Wait())
	return a, err
}

// profile starts a CPU profile, or ends it if path is "". The file stays open until the process ends.
func profile(path string) error {
	if path == "" {
		pprof.StopCPUProfile()
		return nil
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return pprof.StartCPUProfile(f)
}

// errLate says that an order took too long.
var errLate = errors.New("not done in time: another process of the bench has ended, or the machine is too busy")
