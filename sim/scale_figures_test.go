package sim

import (
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// countingPort counts what a node sends.
type countingPort struct {
	*fault.Port
	packets, bytes atomic.Uint64
}

func (p *countingPort) WriteTo(b []byte, to net.Addr) (int, error) {
	p.packets.Add(1)
	p.bytes.Add(uint64(len(b)))
	return p.Port.WriteTo(b, to)
}

// sendRates is what the nodes of a cluster send in a second.
type sendRates struct {
	packets, bytes map[string]float64 // by node
	totalPackets   float64
}

func measureSendRates(ports map[string]*countingPort, period time.Duration) sendRates {
	for _, p := range ports {
		p.packets.Store(0)
		p.bytes.Store(0)
	}
	time.Sleep(period) // virtual time
	rates := sendRates{packets: map[string]float64{}, bytes: map[string]float64{}}
	for id, p := range ports {
		rates.packets[id] = float64(p.packets.Load()) / period.Seconds()
		rates.bytes[id] = float64(p.bytes.Load()) / period.Seconds()
		rates.totalPackets += rates.packets[id]
	}
	return rates
}

// describe needs the number of workers, which are all nodes but the leader, the tap and the sink.
func (r sendRates) describe(workers int) string {
	workerPackets := r.totalPackets - r.packets["n1"] - r.packets["tap"] - r.packets["sink"]
	return fmt.Sprintf("packets/s: worker %.1f, tap %.1f, sink %.1f, leader %.1f (%.1f kB/s)",
		workerPackets/float64(workers), r.packets["tap"], r.packets["sink"], r.packets["n1"], r.bytes["n1"]/1000)
}

// TestFigureClusterSize shows how the traffic of each kind of node depends on the size of the cluster. The leader has
// no role, and the input grows with the cluster, so that a worker's load stays the same.
func TestFigureClusterSize(t *testing.T) {
	tier.In(t, tier.Figures)
	const (
		recordsPerWorker = 100 // each second; two roles in series share the workers, so each worker handles twice as many
		callTime         = 50 * time.Millisecond
		capacity         = 32
	)
	for _, size := range []int{10, 50, 200} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			withCluster(t, "tap -> a -> b -> sink", func(tc *testCluster) {
				ports := map[string]*countingPort{}
				start := func(id string, roles ...node.Role) {
					tc.startWith(func(cfg *node.Config) {
						ports[id] = &countingPort{Port: cfg.Conn.(*fault.Port)}
						cfg.Conn, cfg.Join = ports[id], cfg.Join[:min(len(cfg.Join), 1)]
					}, id, roles...)
				}
				workers, begin, sink := size-3, make(chan struct{}), newCountingSink()
				start("n1")
				for i := range workers {
					start(fmt.Sprint("w", i), countingRole([]string{"a", "b"}[i%2], capacity, callTime, new(atomic.Int64)))
				}
				start("sink", sink.role())
				start("tap", numberTap{n: unbounded, interval: time.Second / time.Duration(recordsPerWorker*workers), begin: begin}.role())
				tc.waitFor("n1", "all nodes", func(st api.Status) bool { return len(st.Nodes) == size })
				time.Sleep(30 * time.Second) // until gossip has spread the joins, and the nodes are idle
				tc.t.Logf("figure: %d idle nodes, %s", size, measureSendRates(ports, 20*time.Second).describe(workers))

				close(begin)
				time.Sleep(2 * time.Second) // until the flow is steady
				const period = 2 * time.Second
				before := sink.distinctCount()
				busy := measureSendRates(ports, period)
				recordRate := float64(sink.distinctCount()-before) / period.Seconds()
				tc.t.Logf("figure: %d busy nodes, %.0f records/s, %.1f packets a record, %s",
					size, recordRate, busy.totalPackets/recordRate, busy.describe(workers))
				if offered := float64(recordsPerWorker * workers); recordRate < 0.9*offered {
					tc.t.Errorf("%.0f records arrive each second, want about %.0f", recordRate, offered)
				}
				tc.waitFor("n1", "n1 leads", func(st api.Status) bool { return st.Leader == "n1" })
			})
		})
	}
}
