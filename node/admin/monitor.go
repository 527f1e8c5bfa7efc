package admin

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/singleflight"

	"weir/consensus"
	"weir/internal/platform"
	"weir/node/api"
	"weir/node/peers"
	"weir/node/report"
	"weir/topology"
)

// reportTimeout is how long a node may take to send its report.
const reportTimeout = time.Second

// monitor reports on this node, and collects the reports of the others. It changes nothing in the cluster.
type monitor struct {
	cfg        *Config
	history    report.History     // the last report of each node, for the time when it does not answer
	sampling   singleflight.Group // of why
	recovering *atomic.Bool       // this node recovers the cluster
}

func (m *monitor) answerStatus(_ context.Context, _ json.RawMessage, tell func(any) error) error {
	return tell(m.report())
}

// reports asks nodes for their reports at the same time, and returns those that came within reportTimeout.
func (m *monitor) reports(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
	own, others := m.report(), slices.DeleteFunc(slices.Clone(ids), func(id topology.NodeID) bool { return id == m.cfg.Self.ID })
	all, _ := peers.AskAll[report.Node](ctx, m.cfg.Peers, others, "status", struct{}{}, reportTimeout)
	maps.DeleteFunc(all, func(id topology.NodeID, r report.Node) bool { return r.ID != id }) // another node has its address now
	for id, r := range all {
		if r.Boot == 0 { // release e7801f5 reports neither its boot nor its vote
			r.Server, _ = m.cfg.Consensus.State().Server(id)
			all[id] = r
		}
	}
	if len(others) < len(ids) {
		all[m.cfg.Self.ID] = own
	}
	return all
}

// report makes the report of this node.
func (m *monitor) report() report.Node {
	log := m.cfg.Consensus
	r := report.Node{
		ID: m.cfg.Self.ID, Boot: m.cfg.Self.Boot, PID: os.Getpid(), CPU: cpu(), RSS: platform.ResidentBytes(),
		Held: m.cfg.Budget.Held(), Memory: m.cfg.Budget.Max(),
		Server: log.Server(), Index: log.State().Index, Heard: log.Age(), Quorum: log.Quorum(), Recovers: m.recovering.Load(),
		Dead: m.cfg.Letters.Counts(), Paths: m.cfg.Paths(), Hash: log.State().Hash(),
	}
	m.cfg.Runner.Report(&r)
	return r
}

// cpu returns how many seconds of CPU time this process has used.
func cpu() float64 {
	var used syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &used) != nil {
		return 0
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano()).Seconds()
}

// status sums up a survey of all nodes.
func (m *monitor) status(ctx context.Context) (api.Status, error) {
	s := m.cfg.Consensus.State()
	survey := m.survey(ctx, s)
	st := survey.Status(s, m.cfg.Self.ID, m.cfg.Gossip.Members(), m.cfg.Consensus.Quorum())
	st.Cluster, st.Rules = m.cfg.Cluster, s.Rules
	for i, n := range st.Nodes {
		if id := topology.NodeID(n.ID); survey.Answered[id] {
			st.Nodes[i].StateHash = survey.Last[id].Hash
		}
	}
	return st, ctx.Err()
}

// survey asks all nodes of the roster and all voters for their reports.
func (m *monitor) survey(ctx context.Context, s *consensus.State) report.Survey {
	return m.history.Keep(s, m.reports(ctx, allNodes(s)))
}

// allNodes returns the voters and the nodes of the roster, each once.
func allNodes(s *consensus.State) []topology.NodeID {
	ids := slices.Clone(s.Voters) // a dead voter that nobody can replace is not in the roster
	for _, node := range s.Roster {
		if !slices.Contains(ids, node.ID) {
			ids = append(ids, node.ID)
		}
	}
	return ids
}
