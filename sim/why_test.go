package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"regexp"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// endless is a tap that needs some time for each record.
type endless struct {
	takes time.Duration
	body  []byte
	read  uint64
	noise *rand.ChaCha8 // nil: the body stays as it is
}

func endlessTap(takes time.Duration, bytes int) node.Role {
	return node.Role{Name: "tap", Tap: &endless{takes: takes, body: make([]byte, bytes)}}
}

// noisyTap is an endlessTap whose records do not compress.
func noisyTap(takes time.Duration, bytes int) node.Role {
	return node.Role{Name: "tap", Tap: &endless{takes: takes, body: make([]byte, bytes), noise: rand.NewChaCha8([32]byte{})}}
}

func (e *endless) Partitions(context.Context) ([]string, error) { return []string{"x"}, nil }
func (e *endless) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return e, nil
}
func (e *endless) Done(stream.Position, error) {}
func (e *endless) Close() error                { return nil }

func (e *endless) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	e.read++
	if e.noise != nil {
		_, _ = e.noise.Read(e.body) // it never fails
	}
	return stream.Out{Body: e.body}, binary.BigEndian.AppendUint64(nil, e.read), pause(ctx, e.takes)
}

// taking is a role that takes a time for each record, and a minute for one record; 0 = for none.
func taking(name string, each time.Duration, slow uint64) node.Role {
	return node.Role{Name: name, Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		takes := each
		if slow > 0 && r.ID.Seq == slow {
			takes = time.Minute
		}
		if err := pause(ctx, takes); err != nil {
			return err
		}
		return e.Emit(ctx, stream.Out{Body: []byte("1")})
	})}
}

// TestWhy makes the causes that need a bad network, or a handler in Go. The TestWhy of internal/cli makes the others.
func TestWhy(t *testing.T) {
	tier.In(t, tier.E2E)
	const line, fork, ms = "tap -> a -> sink", "tap -> a, b -> join -> sink", time.Millisecond
	merger := node.Role{Name: "join", Handler: join, Gather: new(stream.Gather)}
	between := fault.Scope{From: []string{"tap"}, To: []string{"a"}, Both: true}
	far := func(l *lab) {
		l.net.Impose(fault.Delay{Base: 100 * ms}, between)
		l.net.Impose(fault.NewBandwidth(3e6, 8<<20), between)
	}
	// Without it, a burst of packets comes at one virtual moment. A receiver that is scheduled late loses some, and that is another cause.
	paced := func(l *lab) { l.net.Impose(fault.NewBandwidth(100e6, 8<<20), between) }
	for _, c := range []struct {
		name          string
		cause         api.Cause
		graph         string
		roles         []node.Role
		before, after func(*lab)
		says          string
	}{
		{name: "slow tap", cause: api.CauseSlowTap, graph: line, roles: []node.Role{endlessTap(10*ms, 10), taking("a", ms, 0)},
			says: `^tap limits it \(1 node, busy 100 %, 100 records/s\)\. It reads no faster: 10 ms a record`},
		{name: "slow, with handlers to spare", cause: api.CauseSlowTap, graph: line,
			roles: []node.Role{endlessTap(time.Second, 10), taking("a", 3*time.Second, 0)}},
		{name: "dead node", cause: api.CauseNoNode, graph: line, roles: []node.Role{endlessTap(10*ms, 10), taking("a", ms, 0)},
			after: func(l *lab) {
				l.kill("a")
				if why, _ := l.nodes["n1"].Why(l.t.Context(), "p"); why.Limits[0].Cause != api.CauseUnknown {
					l.t.Errorf("before the cluster knows: %+v", why.Limits)
				}
				time.Sleep(time.Minute) // virtual
			}},
		{name: "memory", cause: api.CauseMemory, graph: line, roles: []node.Role{endlessTap(0, 100<<10), taking("a", 100*ms, 0)},
			before: func(l *lab) { l.memory = 1 << 20 }, after: paced, says: `Node tap has no memory .* of 1 MiB`},
		{name: "memory with even keys", cause: api.CauseMemory, graph: line, roles: []node.Role{endlessTap(0, 100<<10), taking("a", 100*ms, 0)},
			before: func(l *lab) {
				l.memory, l.first.Keys = 2<<20, []topology.EdgeKey{{Edge: l.first.Graph.Edges[0], Key: topology.Key{Kind: topology.KeyRecord}}}
			}, after: paced},
		{name: "network loss", cause: api.CauseNetworkLoss, graph: line, roles: []node.Role{noisyTap(ms, 8<<10), taking("a", ms, 0)},
			after: func(l *lab) { l.net.Impose(fault.Loss{Share: 0.1}, between) }, says: `^the edge tap -> a .* loses \d+ % of the packets of tap`},
		{name: "long and narrow way", cause: api.CauseLink, graph: line, roles: []node.Role{noisyTap(ms, 8<<10), taking("a", ms, 0)},
			after: far, says: `^the edge tap -> a .* a round trip takes \d+ ms`},
		{name: "quarantine", cause: api.CauseQuarantine, graph: line, roles: []node.Role{endlessTap(0, 10), taking("a", time.Second, 0)},
			after: func(l *lab) { l.kill("a"); l.start("a2", taking("a", time.Second, 0)) }, says: `^a limits it .* A node died with \d+ records`},
		{name: "slow branch", cause: api.CauseSlowProgram, graph: fork,
			roles: []node.Role{endlessTap(0, 10), taking("a", ms, 0), taking("b", 100*ms, 0), merger},
			says:  `^b limits it .* 100 ms a record\. The merge at join waits for this branch`},
		{name: "late part", cause: api.CauseBranch, graph: fork,
			roles: []node.Role{onePartition(100).tap("tap"), taking("a", ms, 0), taking("b", ms, 7), merger},
			says:  `^b limits it .* wait for those at join`},
		{name: "gap in the order", cause: api.CauseBranch, graph: line, roles: []node.Role{endlessTap(10*ms, 10), taking("a", ms, 7)},
			before: func(l *lab) { l.first.Roles[1].Gather = topology.GatherOrder }, says: `^a limits it .* wait for those at sink`},
	} {
		t.Run(c.name, func(t *testing.T) {
			inLab(t, c.graph, func(l *lab) {
				if c.before != nil {
					c.before(l)
				}
				sink := node.Role{Name: "sink", Sink: newArrivals()}
				if r, _ := l.first.Role("sink"); r.Gather != "" {
					sink.Gather = &stream.Gather{Order: true}
				}
				l.start("n1")
				for _, r := range append(c.roles, sink) {
					l.start(r.Name, r)
				}
				l.until("n1", "records at the sink", func(st api.Status) bool { return led(3)(st) && st.Pipelines[0].RecordsOut > 0 })
				if c.after != nil {
					c.after(l)
				}
				time.Sleep(5 * time.Second) // virtual: windows fill, and a dead node is noticed
				for range 3 {
					why, err := l.nodes["n1"].Why(l.t.Context(), "p")
					l.t.Log(why.Limits)
					if err != nil || why.Limits[0].Cause != c.cause || !regexp.MustCompile(c.says).MatchString(why.Limits[0].Text) {
						l.t.Errorf("want %s, and %s: %+v, %v", c.cause, c.says, why, err)
					}
				}
			})
		})
	}
}

// The answer of 30 nodes takes less than a second, also where one has just died.
func TestWhyOfManyNodes(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.start("n1", endlessTap(0, 10))
		l.start("sink", node.Role{Name: "sink", Sink: newArrivals()})
		for i := range 28 {
			l.start(fmt.Sprint("a", i), taking("a", time.Second, 0))
		}
		l.until("n1", "all roles", func(st api.Status) bool { return len(st.Roles) == 30 })
		l.kill("a27")
		began := time.Now()
		why, err := l.nodes["n1"].Why(context.Background(), "")
		if took := time.Since(began); err != nil || took > time.Second || len(why.Nodes) != 29 || fmt.Sprint(why.Silent) != "[a27]" {
			l.t.Errorf("after %v: %+v, %v", took, why, err)
		}
	})
}
