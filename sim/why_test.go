package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"regexp"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// unboundedTap is a tap that never ends, and takes a fixed time for each record.
type unboundedTap struct {
	takes time.Duration
	body  []byte
	read  uint64
	noise *rand.ChaCha8 // fills each body with random bytes; nil leaves it zeroed
}

func newUnboundedTap(takes time.Duration, bytes int) node.Role {
	return node.Role{Name: "tap", Tap: &unboundedTap{takes: takes, body: make([]byte, bytes)}}
}

// newRandomBytesTap is like newUnboundedTap, but its records do not compress.
func newRandomBytesTap(takes time.Duration, bytes int) node.Role {
	return node.Role{Name: "tap", Tap: &unboundedTap{takes: takes, body: make([]byte, bytes), noise: rand.NewChaCha8([32]byte{})}}
}

func (e *unboundedTap) Partitions(context.Context) ([]string, error) { return []string{"x"}, nil }
func (e *unboundedTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return e, nil
}
func (e *unboundedTap) Done(stream.Position, error) {}
func (e *unboundedTap) Close() error                { return nil }

func (e *unboundedTap) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	e.read++
	if e.noise != nil {
		_, _ = e.noise.Read(e.body) // never fails
	}
	return stream.Out{Body: e.body}, binary.BigEndian.AppendUint64(nil, e.read), sleepCtx(ctx, e.takes)
}

// slowRole returns a role that takes perRecord for each record, but a minute for the one with the sequence number
// slowSeq, unless that is 0.
func slowRole(name string, perRecord time.Duration, slowSeq uint64) node.Role {
	return node.Role{Name: name, Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		takes := perRecord
		if slowSeq > 0 && r.ID.Seq == slowSeq {
			takes = time.Minute
		}
		if err := sleepCtx(ctx, takes); err != nil {
			return err
		}
		return e.Emit(ctx, stream.Out{Body: []byte("1")})
	})}
}

// "weir why" names what limits a pipeline's throughput. This test covers the causes that need a bad network or a
// handler in Go. A test in internal/systemtest covers the others.
func TestWhyFindsBottleneck(t *testing.T) {
	tier.In(t, tier.E2E)
	const line, fork, ms = "tap -> a -> sink", "tap -> a, b -> join -> sink", time.Millisecond
	merger := node.Role{Name: "join", Handler: joinHandler, Assembly: new(datapath.Assembly)}
	between := fault.Scope{From: []string{"tap"}, To: []string{"a"}, Both: true}
	far := func(tc *testCluster) {
		tc.net.Impose(fault.Delay{Base: 100 * ms}, between)
		tc.net.Impose(fault.NewBandwidth(3e6, 8<<20), between)
	}
	// Without a bandwidth limit, a burst of packets arrives at one virtual instant. A receiver that is scheduled late
	// would then drop some, and the reported cause would be different.
	paced := func(tc *testCluster) { tc.net.Impose(fault.NewBandwidth(100e6, 8<<20), between) }
	for _, c := range []struct {
		name          string
		cause         api.Cause
		graph         string
		roles         []node.Role
		before, after func(*testCluster)
		wantText      string
	}{
		{name: "slow tap", cause: api.CauseSlowTap, graph: line, roles: []node.Role{newUnboundedTap(10*ms, 10), slowRole("a", ms, 0)},
			wantText: `^tap limits it \(1 node, busy 100 %, 100 lines/s\)\. It cannot read faster: 10 ms a record`},
		{name: "slow, with handlers to spare", cause: api.CauseSlowTap, graph: line,
			roles: []node.Role{newUnboundedTap(time.Second, 10), slowRole("a", 3*time.Second, 0)}},
		{name: "dead node", cause: api.CauseNoNode, graph: line, roles: []node.Role{newUnboundedTap(10*ms, 10), slowRole("a", ms, 0)},
			after: func(tc *testCluster) {
				tc.kill("a")
				if why, _ := tc.nodes["n1"].Why(tc.t.Context(), "p"); why.Limits[0].Cause != api.CauseUnknown {
					tc.t.Errorf("before the cluster knows: %+v", why.Limits)
				}
				time.Sleep(time.Minute) // in virtual time
			}},
		{name: "memory", cause: api.CauseMemory, graph: line, roles: []node.Role{newUnboundedTap(0, 100<<10), slowRole("a", 100*ms, 0)},
			before: func(tc *testCluster) { tc.memory = 1 << 20 }, after: paced, wantText: `Node tap has no memory .* of 1 MiB`},
		{name: "memory with even keys", cause: api.CauseMemory, graph: line, roles: []node.Role{newUnboundedTap(0, 100<<10), slowRole("a", 100*ms, 0)},
			before: func(tc *testCluster) {
				tc.memory, tc.initial.Keys = 2<<20, []topology.EdgeKey{{Edge: tc.initial.Graph.Edges[0], Key: topology.Key{Kind: topology.KeyRecord}}}
			}, after: paced},
		{name: "network loss", cause: api.CauseNetworkLoss, graph: line, roles: []node.Role{newRandomBytesTap(ms, 8<<10), slowRole("a", ms, 0)},
			after: func(tc *testCluster) { tc.net.Impose(fault.Loss{Share: 0.1}, between) }, wantText: `^the edge tap -> a .* loses \d+ % of the packets of tap`},
		{name: "long and narrow way", cause: api.CauseLink, graph: line, roles: []node.Role{newRandomBytesTap(ms, 8<<10), slowRole("a", ms, 0)},
			after: far, wantText: `^the edge tap -> a .* a round trip takes \d+ ms`},
		{name: "quarantine", cause: api.CauseQuarantine, graph: line, roles: []node.Role{newUnboundedTap(0, 10), slowRole("a", time.Second, 0)},
			after: func(tc *testCluster) { tc.kill("a"); tc.start("a2", slowRole("a", time.Second, 0)) }, wantText: `^a limits it .* A node died with \d+ records`},
		{name: "slow branch", cause: api.CauseSlowProgram, graph: fork,
			roles:    []node.Role{newUnboundedTap(0, 10), slowRole("a", ms, 0), slowRole("b", 100*ms, 0), merger},
			wantText: `^b limits it .* 100 ms a record\. The merge at join waits for this branch`},
		{name: "late part", cause: api.CauseBranch, graph: fork,
			roles:    []node.Role{onePartition(100).tap("tap"), slowRole("a", ms, 0), slowRole("b", ms, 7), merger},
			wantText: `^b limits it .* wait for those at join`},
		{name: "gap in the order", cause: api.CauseBranch, graph: line, roles: []node.Role{newUnboundedTap(10*ms, 10), slowRole("a", ms, 7)},
			before: func(tc *testCluster) { tc.initial.Roles[1].Assembly = topology.AssemblyOrder }, wantText: `^a limits it .* wait for those at sink`},
	} {
		t.Run(c.name, func(t *testing.T) {
			withCluster(t, c.graph, func(tc *testCluster) {
				if c.before != nil {
					c.before(tc)
				}
				sink := node.Role{Name: "sink", Sink: newCountingSink()}
				if r, _ := tc.initial.Role("sink"); r.Assembly != "" {
					sink.Assembly = &datapath.Assembly{Order: true}
				}
				tc.start("n1")
				for _, r := range append(c.roles, sink) {
					tc.start(r.Name, r)
				}
				tc.waitFor("n1", "records at the sink", func(st api.Status) bool { return hasVoters(3)(st) && st.Pipelines[0].RecordsOut > 0 })
				if c.after != nil {
					c.after(tc)
				}
				time.Sleep(5 * time.Second) // let the send windows fill, and a dead node be detected
				for range 3 {
					why, err := tc.nodes["n1"].Why(tc.t.Context(), "p")
					tc.t.Log(why.Limits)
					if err != nil || why.Limits[0].Cause != c.cause || !regexp.MustCompile(c.wantText).MatchString(why.Limits[0].Text) {
						tc.t.Errorf("want %s, and %s: %+v, %v", c.cause, c.wantText, why, err)
					}
				}
			})
		})
	}
}

// With 30 nodes, "weir why" responds in less than a second, even if one node has just died.
func TestWhyIsFastOnManyNodes(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.start("n1", newUnboundedTap(0, 10))
		tc.start("sink", node.Role{Name: "sink", Sink: newCountingSink()})
		for i := range 28 {
			tc.start(fmt.Sprint("a", i), slowRole("a", time.Second, 0))
		}
		tc.waitFor("n1", "all roles", func(st api.Status) bool { return len(st.Roles) == 30 })
		tc.kill("a27")
		start := time.Now()
		why, err := tc.nodes["n1"].Why(context.Background(), "")
		if took := time.Since(start); err != nil || took > time.Second || len(why.Nodes) != 29 || fmt.Sprint(why.Silent) != "[a27]" {
			tc.t.Errorf("after %v: %+v, %v", took, why, err)
		}
	})
}
