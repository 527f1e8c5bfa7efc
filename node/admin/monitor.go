package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"os"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/host"
	"weir/node/metrics"
	"weir/node/names"
	"weir/node/peers"
	"weir/node/report"
	"weir/node/why"
	"weir/topology"
)

const (
	// reportTimeout is how long a node may take to send its report.
	reportTimeout = time.Second
	// sampleWait is how long a node may take to send its sample. So why answers within a second, also where a node is dead.
	sampleWait = why.Window + 400*time.Millisecond
	// cpuWait is how long a sample waits for the figures of the CPU after its window. A busy machine is slow to list many processes.
	cpuWait = 150 * time.Millisecond
	// lagEvery is how often taps measure their lags while somebody watches. A report waits up to lagWait for them, so that the first
	// question gets an answer too.
	lagEvery = time.Second
	lagWait  = 200 * time.Millisecond
)

// monitor reports on this node, and collects the reports of the others. It changes nothing in the cluster.
type monitor struct {
	cfg        *Config
	history    report.History     // the last report of each node, for the time when it does not answer
	sampling   singleflight.Group // of why
	recovering *atomic.Bool       // this node recovers the cluster
}

// question asks a node for its report. Earlier releases do not read it.
type question struct {
	Lag bool `json:"lag,omitempty"` // somebody watches, so taps are to measure their lags
}

func (m *monitor) answerStatus(_ context.Context, in json.RawMessage, tell func(any) error) error {
	var q question
	_ = json.Unmarshal(in, &q) // any question gets a report
	return tell(m.answer(q))
}

// answer makes the report of this node for a question.
func (m *monitor) answer(q question) report.Node {
	if q.Lag {
		m.cfg.Runner.MeasureLag(lagEvery, lagWait)
	}
	return m.report()
}

// ask asks nodes for their reports at the same time, and returns those that came within reportTimeout.
func (m *monitor) ask(ctx context.Context, ids []topology.NodeID, q question) map[topology.NodeID]report.Node {
	own, others := m.answer(q), slices.DeleteFunc(slices.Clone(ids), func(id topology.NodeID) bool { return id == m.cfg.Self.ID })
	all, _ := peers.AskAll[report.Node](ctx, m.cfg.Peers, others, "status", q, reportTimeout)
	maps.DeleteFunc(all, func(id topology.NodeID, r report.Node) bool { return r.ID != id }) // another node has its address now
	for id, r := range all {
		if r.Boot == 0 { // release 0.1.0 reports neither its boot nor its vote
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
		ID: m.cfg.Self.ID, Boot: m.cfg.Self.Boot, PID: os.Getpid(), CPU: platform.CPUTime().Seconds(), RSS: platform.ResidentBytes(),
		Held: m.cfg.Budget.Held(), Memory: m.cfg.Budget.Max(),
		Server: log.Server(), Index: log.State().Index, Heard: log.Age(), Quorum: log.Quorum(), Recovers: m.recovering.Load(),
		Dead: m.cfg.Letters.Counts(), Paths: m.cfg.Paths(), Hash: log.State().Hash(), LogWrite: log.WriteTime(),
	}
	m.cfg.Runner.Report(&r)
	return r
}

// status sums up a survey of all nodes.
func (m *monitor) status(ctx context.Context) (api.Status, error) {
	s := m.cfg.Consensus.State()
	survey := m.keep(s, m.ask(ctx, allNodes(s), question{Lag: true}))
	st := survey.Status(s, m.cfg.Self.ID, m.cfg.Gossip.Members(), m.cfg.Consensus.Quorum())
	st.Cluster, st.Rules = m.cfg.cluster(), s.Rules
	addPlaces(&st, s, gossip.Places(m.cfg.Gossip.Members(), m.cfg.Simulated))
	for i, n := range st.Nodes {
		if id := topology.NodeID(n.ID); survey.Answered[id] {
			st.Nodes[i].StateHash = survey.Last[id].Hash
		}
	}
	return st, ctx.Err()
}

// survey asks all nodes of the roster and all voters for their reports.
func (m *monitor) survey(ctx context.Context, s *consensus.State) report.Survey {
	return m.keep(s, m.ask(ctx, allNodes(s), question{}))
}

// keep adds the last reports of other nodes to the answers. The dead letters that these have handed over count only where they are now.
func (m *monitor) keep(s *consensus.State, answers map[topology.NodeID]report.Node) report.Survey {
	survey := m.history.Keep(s, answers)
	for id, last := range survey.Last {
		if m.cfg.Letters.HandedOver(id, last.Boot) {
			last.Dead = nil
			survey.Last[id] = last
		}
	}
	return survey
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

// why has all nodes watch themselves for half a second, and says what limits a pipeline; "" = each pipeline.
func (m *monitor) why(ctx context.Context, pipeline string) (api.Why, error) {
	if pipeline != "" {
		if err := names.Pipeline(m.cfg.Consensus.State(), pipeline); err != nil {
			return api.Why{}, err
		}
	}
	// Callers share a round, so that many of them cost the other nodes no more than one.
	samples, _, _ := m.sampling.Do("", func() (any, error) {
		ids, wait := m.cfg.Peers.Roster(), sampleWait+m.cfg.Slack()
		samples, _ := peers.AskAll[why.Sample](context.WithoutCancel(ctx), m.cfg.Peers, ids, "sample", struct{}{}, wait)
		return samples, nil
	})
	s := m.cfg.Consensus.State()
	out := why.Explain(s, samples.(map[topology.NodeID]why.Sample), pipeline)
	for _, member := range m.cfg.Gossip.Members() {
		_, admitted := s.Node(member.ID)
		ephemeral := slices.Contains(member.Tags, topology.TagEphemeral)
		if member.State == gossip.StateDead && !admitted && !ephemeral && !s.HasLeft(member.ID, member.Boot) {
			out.Dead = append(out.Dead, string(member.ID))
		}
	}
	return out, ctx.Err()
}

// answerSample says what this node does in a window.
func (m *monitor) answerSample(ctx context.Context, _ struct{}) (s why.Sample, err error) {
	cpu := make(chan why.Sample, 1) // length 1: it may come too late
	if !m.cfg.Simulated {
		go func() { // ends by itself: the answer must not wait for it
			used, spent := host.MeasureCPU(why.Window - cpuWait/2)
			cpu <- why.Sample{CPU: used, CPUSpent: spent}
		}()
	}
	m.cfg.Runner.MeasureLag(lagEvery, 0)
	began, before := time.Now(), m.report()
	if err := wait.Sleep(ctx, why.Window); err != nil {
		return s, err
	}
	m.cfg.Runner.MeasureLag(why.Window, lagWait/2) // two lags tell whether a tap falls behind
	took, after := time.Since(began), m.report()
	select {
	case s = <-cpu:
	case <-time.After(cpuWait):
	}
	s.Before, s.After, s.Took, s.CPUs = before, after, took, runtime.NumCPU()
	return s, nil
}

// showNode asks a node for the figures of its machine and its processes.
func (m *monitor) showNode(ctx context.Context, in *nodeName) (*api.Answer[api.NodeDetail], error) {
	if in.Node == "-" {
		return api.Reply(m.answerNode(ctx, struct{}{}))
	}
	s, id := m.cfg.Consensus.State(), topology.NodeID(in.Node)
	if _, known := s.Node(id); !known {
		return nil, names.NoNode(s, in.Node)
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout+m.cfg.Slack())
	defer cancel()
	detail, err := peers.AskOne[api.NodeDetail](ctx, m.cfg.Peers, id, "node", struct{}{})
	if err != nil {
		return nil, api.NoAnswer.Errorf("node %s does not answer", in.Node)
	}
	return api.Reply(detail, nil)
}

func (m *monitor) answerNode(context.Context, struct{}) (api.NodeDetail, error) {
	self := m.cfg.Self
	own := report.Survey{Last: map[topology.NodeID]report.Node{self.ID: m.report()}}
	detail := api.NodeDetail{
		ID: string(self.ID), Addr: self.Addr, Host: host.Machine(cmp.Or(m.cfg.DataDir, ".")), Processes: host.Processes(),
		Roles: own.Roles(m.cfg.Consensus.State()), Jobs: []api.NodeJob{},
	}
	for _, w := range m.cfg.Runner.Jobs.All() {
		detail.Jobs = append(detail.Jobs, api.NodeJob{ID: w.Job, Pipeline: w.Pipeline, Role: w.Role, StartMS: w.Since.UnixMilli()})
	}
	return detail, nil
}

// surveyMax is the most nodes of a cluster in which each node asks all others for a scrape. In a larger one only the voters do, or the
// reports would grow with the square of its size.
const surveyMax = 20

type scrape struct {
	Nodes string `query:"nodes" enum:"self,all" default:"self" doc:"all: also the roles and edges of the other nodes"`
}

func (m *monitor) metrics(ctx context.Context, in *scrape) ([]byte, error) {
	self, log, all := m.cfg.Self.ID, m.cfg.Consensus, in.Nodes == "all"
	out := metrics.Scrape{
		Version: m.cfg.Version, State: log.State(), Leads: log.IsLeader(), Quorum: log.Quorum(), Members: m.cfg.Gossip.Members(),
		Reports: map[topology.NodeID]report.Node{self: m.answer(question{Lag: true})},
	}
	if s := out.State; all || len(s.Roster) <= surveyMax || s.Votes(self) {
		reports := m.ask(ctx, allNodes(s), question{Lag: all})
		out.Pipelines = m.history.Keep(s, reports).Status(s, self, out.Members, out.Quorum).Pipelines
		if all {
			out.Reports = reports
		}
	}
	return out.Text()
}
