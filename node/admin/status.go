package admin

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"syscall"
	"time"

	"weir/consensus"
	"weir/internal/platform"
	"weir/node/api"
	"weir/node/peers"
	"weir/node/report"
	"weir/topology"
)

// reportTimeout is how long a node may take to send its report.
const reportTimeout = time.Second

func (a *Admin) answerStatus(_ context.Context, _ json.RawMessage, tell func(any) error) error {
	return tell(a.report())
}

// Reports asks nodes for their reports at the same time, and returns those that came within reportTimeout.
func (a *Admin) Reports(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
	own, others := a.report(), slices.DeleteFunc(slices.Clone(ids), func(id topology.NodeID) bool { return id == a.cfg.Self.ID })
	all, _ := peers.AskAll[report.Node](ctx, a.cfg.Peers, others, "status", struct{}{}, reportTimeout)
	maps.DeleteFunc(all, func(id topology.NodeID, r report.Node) bool { return r.ID != id }) // another node has its address now
	for id, r := range all {
		if r.Boot == 0 { // release e7801f5 reports neither its boot nor its vote
			r.Server, _ = a.cfg.Consensus.State().Server(id)
			all[id] = r
		}
	}
	if len(others) < len(ids) {
		all[a.cfg.Self.ID] = own
	}
	return all
}

// report makes the report of this node.
func (a *Admin) report() report.Node {
	log := a.cfg.Consensus
	r := report.Node{
		ID: a.cfg.Self.ID, Boot: a.cfg.Self.Boot, PID: os.Getpid(), CPU: cpu(), RSS: platform.ResidentBytes(),
		Held: a.cfg.Budget.Held(), Memory: a.cfg.Budget.Max(),
		Server: log.Server(), Index: log.State().Index, Heard: log.Age(), Quorum: log.Quorum(), Recovers: a.recovering.Load(),
		Dead: a.cfg.Letters.Counts(), Paths: a.cfg.Paths(), Hash: log.State().Hash(),
	}
	a.cfg.Runner.Report(&r)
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

// Status returns the status of the whole cluster. For a node that does not answer within a second it uses the last report.
func (a *Admin) Status(ctx context.Context) (api.Status, error) {
	s := a.cfg.Consensus.State()
	survey := a.survey(ctx, s)
	st := survey.Status(s, a.cfg.Self.ID, a.cfg.Gossip.Members(), a.cfg.Consensus.Quorum())
	st.Cluster, st.Rules = a.cfg.Cluster, s.Rules
	for i, n := range st.Nodes {
		if id := topology.NodeID(n.ID); survey.Answered[id] {
			st.Nodes[i].StateHash = survey.Last[id].Hash
		}
	}
	return st, ctx.Err()
}

// InputEnded reports whether a role has got all of its input.
func (a *Admin) InputEnded(ctx context.Context, pipeline, role string) bool {
	s := a.cfg.Consensus.State()
	p, there := s.Pipeline(pipeline)
	return there && a.survey(ctx, s).InputEnded(s, p, role)
}

// survey asks all nodes of the roster and all voters for their reports.
func (a *Admin) survey(ctx context.Context, s *consensus.State) report.Survey {
	ids := slices.Clone(s.Voters) // a dead voter that nobody can replace is not in the roster
	for _, node := range s.Roster {
		if !slices.Contains(ids, node.ID) {
			ids = append(ids, node.ID)
		}
	}
	return a.history.Keep(s, a.Reports(ctx, ids))
}
