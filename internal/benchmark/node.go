package benchmark

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/exit"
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

// seat is the first thing that a process of a bench reads: what it is.
type seat struct {
	Index  int // 0: the tap; Hops: the sink; else a copying role
	Hops   int
	Size   int
	Secret []byte
	Join   string // "": it is the first
	HTTP   string // of the first; "" = none
}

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

// The orders, read one after the other until stdin ends; each is answered.
const (
	doCPU     = "cpu"
	doRecords = "records" // of the tap
	doLags    = "lags"    // of the sink
	doQUIC    = "quic"    // pour to Addr
	doTLS     = "tls"
)

type order struct {
	Do    string
	For   time.Duration
	Every time.Duration // between records; 0 = none
	Addr  string
}

// answer is what an order gave, or, the first, where the process listens.
type answer struct {
	Error          string        `json:",omitempty"`
	Addr           string        `json:",omitempty"`
	QUIC           string        `json:",omitempty"`
	TLS            string        `json:",omitempty"`
	CPU            time.Duration `json:",omitempty"`
	Records        uint64        `json:",omitempty"`
	Took           time.Duration `json:",omitempty"`
	BytesPerSecond float64       `json:",omitempty"`
	P50            time.Duration `json:",omitempty"`
	P99            time.Duration `json:",omitempty"`
}

// Serve is one process of a benchmark. It reads its seat and then orders from stdin, and answers on stdout.
func Serve(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	in, out := json.NewDecoder(stdin), json.NewEncoder(stdout)
	var s seat
	if err := in.Decode(&s); err != nil {
		return exit.Errorf(exit.Usage, "bench-node is what bench starts: use weir bench")
	}
	if err := s.run(ctx, in, out); err != nil {
		_ = out.Encode(answer{Error: err.Error()}) // the parent reports it, or has gone
	}
	return nil
}

// worker is a process of a bench at work.
type worker struct {
	tap  *bench.Tap  // used at the first seat
	sink *bench.Sink // used at the last
}

// run runs a node until the orders end.
func (s seat) run(ctx context.Context, in *json.Decoder, out *json.Encoder) error {
	b := worker{tap: bench.NewTap(s.Size), sink: new(bench.Sink)}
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
	err = out.Encode(answer{Addr: n.Addr(), QUIC: raw.QUIC(), TLS: raw.TLS()})
	for err == nil {
		var o order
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
		ID: topology.NodeID(s.role()), Roles: []node.Role{me}, Secret: s.Secret, Listen: "127.0.0.1:0",
		Pipelines: []topology.Pipeline{pipeline(s)}, Voters: 1, HTTP: api.TCP{Addr: s.HTTP},
	}
	if s.Join != "" {
		c.Join, c.Pipelines, c.HTTP = []string{s.Join}, nil, api.TCP{}
	}
	return c
}

// pipeline is tap -> copy1 -> ... -> sink.
func pipeline(s seat) topology.Pipeline {
	p := topology.Pipeline{Name: "bench", Version: 1}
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
	slices.SortFunc(p.Roles, func(a, b topology.Role) int { return strings.Compare(a.Name, b.Name) })
	return p
}

// do carries out an order.
func (b worker) do(ctx context.Context, o order) (a answer) {
	ctx, cancel := context.WithTimeoutCause(ctx, o.For+orderWait, errLate)
	defer cancel()
	var err error
	switch o.Do {
	case doCPU:
		a.CPU, err = cpuTime()
	case doRecords:
		a.Records, a.Took, err = b.tap.Run(ctx, o.For, o.Every)
	case doLags:
		if lags := b.sink.Lags(); len(lags) > 0 {
			a.P50, a.P99 = lags[len(lags)/2], lags[len(lags)*99/100]
		}
	case doQUIC:
		a.BytesPerSecond, err = bench.PourQUIC(ctx, o.Addr, o.For)
	case doTLS:
		a.BytesPerSecond, err = bench.PourTLS(ctx, o.Addr, o.For)
	default:
		err = fmt.Errorf("unknown order %q", o.Do)
	}
	if err != nil {
		a.Error = err.Error()
	}
	return a
}

// errLate says that an order took too long.
var errLate = fmt.Errorf("not done after %s: another process of the bench has ended, or the machine is too busy", orderWait)

// cpuTime is the processor time that this process has used.
func cpuTime() (time.Duration, error) {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0, fmt.Errorf("ask for the processor time used: %w", err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), nil
}
