package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/exact"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/internal/host"
	"weir/node/internal/metrics"
	"weir/node/internal/names"
	"weir/node/internal/peers"
	"weir/node/internal/report"
	"weir/node/internal/why"
	"weir/topology"
)

const (
	// reportTimeout is how long a node may take to send its report.
	reportTimeout = time.Second
	// sampleTimeout is how long a node may take to respond to `weir why`, the command that finds bottlenecks. The node
	// observes its own activity for a short sampling period, of length why.Window, and its response is called a sample. The
	// timeout lets the command finish within a second even if a node is dead.
	sampleTimeout = why.Window + 400*time.Millisecond
	// cpuStatsTimeout is how long a sample waits for CPU stats after the sampling period has ended. Listing many processes
	// is slow on a busy machine.
	cpuStatsTimeout = 150 * time.Millisecond
	// lagInterval is how often taps measure their lag, which is how far they are behind the end of their input. They do so
	// only while a client requests the status.
	lagInterval = time.Second
	// lagTimeout is how long a report waits for the measurement, so that even the first request includes the lag.
	lagTimeout = 200 * time.Millisecond
	// endedReportsCall is the RPC by which two nodes exchange the last reports of ended incarnations. See report.History.
	endedReportsCall = "status/ended"
)

// monitor provides the data for `weir status`, `weir why` and /metrics. Counters and timings are not in the replicated
// state, so each node describes itself in a report (report.Node) on request. The monitor builds this node's report and
// collects those of the other nodes into a survey (report.Survey). It never changes the cluster.
type monitor struct {
	cfg        *Config
	history    report.History     // each node's last report, used while the node does not respond
	sampling   singleflight.Group // lets concurrent callers of findBottlenecks share one round of samples
	recovering *atomic.Bool       // true while this node runs a quorum recovery
}

// reportRequest is the "status" request to a peer.
type reportRequest struct {
	Lag bool `json:"lag,omitempty"` // a client is watching, so taps should measure their lag
}

// handleStatus handles a peer's "status" request.
func (m *monitor) handleStatus(_ context.Context, in json.RawMessage, send func(any) error) error {
	var req reportRequest
	_ = json.Unmarshal(in, &req) // even a malformed request gets a report
	return send(m.reportFor(req))
}

// reportFor returns this node's report, after refreshing the lag of its taps if req calls for that.
func (m *monitor) reportFor(req reportRequest) report.Node {
	if req.Lag {
		m.cfg.Runner.MeasureLag(lagInterval, lagTimeout)
	}
	r := m.localReport()
	r.EndedDigest = report.Digest(m.endedReports())
	return r
}

// fetchReports requests reports from the given nodes concurrently, and returns those that arrive within reportTimeout.
func (m *monitor) fetchReports(ctx context.Context, ids []topology.NodeID, req reportRequest) map[topology.NodeID]report.Node {
	own, others := m.reportFor(req), slices.DeleteFunc(slices.Clone(ids), func(id topology.NodeID) bool { return id == m.cfg.Self.ID })
	reports, _ := peers.AskAll[report.Node](ctx, m.cfg.Peers, others, "status", req, reportTimeout)
	maps.DeleteFunc(reports, func(id topology.NodeID, r report.Node) bool { return r.ID != id }) // a different node took over the address

	if len(others) < len(ids) { // ids includes this node
		reports[m.cfg.Self.ID] = own
	}
	return reports
}

// localReport builds this node's report.
func (m *monitor) localReport() report.Node {
	raft := m.cfg.Consensus
	// Held is the size of the records in flight, and Memory its limit. Server is the node's Raft server ID, and Index and
	// Hash identify its copy of the replicated state. Recovers is set while it runs a recovery. Dead counts its dead letters,
	// and Paths has the network stats for each peer.
	r := report.Node{
		ID: m.cfg.Self.ID, Boot: m.cfg.Self.Boot, ClockMS: time.Now().UnixMilli(),
		Held: m.cfg.Budget.Held(), Memory: m.cfg.Budget.Max(),
		Server: raft.Server(), Index: raft.State().Index, SinceLeaderContact: raft.Age(), Quorum: raft.Quorum(), Recovers: m.recovering.Load(),
		Dead: m.cfg.Letters.Counts(), Paths: m.cfg.Paths(), Hash: raft.State().Hash(), LogWrite: raft.WriteTime(),
		NoRelay: m.cfg.NoRelay,
	}
	if !exact.Enabled { // In weir-sim, these figures would make the sizes of packets differ between runs.
		r.PID, r.CPU, r.RSS = os.Getpid(), platform.CPUTime().Seconds(), platform.ResidentBytes()
	}
	m.cfg.Runner.Report(&r)
	m.cfg.Runner.ReportStoreDetours(&r)
	return r
}

// clusterStatus polls all nodes and summarizes their reports.
func (m *monitor) clusterStatus(ctx context.Context) (api.Status, error) {
	s := m.cfg.Consensus.State()
	fresh := m.fetchReports(ctx, allNodes(s), reportRequest{Lag: true})
	m.exchangeEndedReports(ctx, fresh)
	survey, clockOffsets := m.mergeHistory(s, fresh), wrongClocks(fresh)
	st := survey.Status(s, m.cfg.Self.ID, m.cfg.Gossip.Members(), m.cfg.Consensus.Quorum())
	st.Cluster, st.FeatureVersion = m.cfg.ClusterName(), s.FeatureVersion
	addLocationsAndRisks(&st, s, gossip.Places(m.cfg.Gossip.Members(), m.cfg.Simulated), survey.Last) // Places: each node's machine and zone
	if s.LogID != 0 {
		st.LogID = strconv.FormatUint(s.LogID, 16)
	}
	st.Risks = append(st.Risks, voterPathRisks(s.Voters, survey)...)
	// The quorum may be that of a successor which s does not show yet, as after this node was frozen.
	isDeposed := s.Leader == m.cfg.Self.ID && !m.cfg.Consensus.ConfirmedLeader()
	if st.Quorum && (isDeposed || survey.IsLeaderGone(st, m.cfg.Consensus.Age())) {
		st.Leader = ""
	}
	for i, n := range st.Nodes {
		st.Nodes[i].Leader = n.ID == st.Leader
		if n.ID == st.Node && m.cfg.Runner.Leaving() { // Once this node has left the roster, it is not polled.
			st.Nodes[i].State = "draining"
		}
		if id := topology.NodeID(n.ID); survey.Answered[id] {
			st.Nodes[i].StateHash = survey.Last[id].Hash
			st.Nodes[i].ClockOffsetMS = clockOffsets[id].Milliseconds()
		}
	}
	return st, ctx.Err()
}

// pollNodes requests a report from every voter and every node in the roster.
func (m *monitor) pollNodes(ctx context.Context, s *state.State) report.Survey {
	return m.mergeHistory(s, m.fetchReports(ctx, allNodes(s), reportRequest{}))
}

// mergeHistory stores the fresh reports, and combines them with the last reports of the nodes that did not respond. If
// a departed node has handed over its dead letters, they are removed from its report so that they are not counted
// twice.
func (m *monitor) mergeHistory(s *state.State, fresh map[topology.NodeID]report.Node) report.Survey {
	// Keep stores the reports. In its result, Last has each node's latest report, and Answered says which are fresh.
	survey := m.history.Keep(s, fresh)
	for id, last := range survey.Last {
		if m.cfg.Letters.HandedOver(id, last.Boot) {
			last.Dead = nil
			survey.Last[id] = last
		}
	}
	return survey
}

// exchangeEndedReports makes this node's history agree with those of the nodes that have sent the fresh reports.
func (m *monitor) exchangeEndedReports(ctx context.Context, fresh map[topology.NodeID]report.Node) {
	ended := m.endedReports()
	digest := report.Digest(ended)
	differing := slices.DeleteFunc(slices.Sorted(maps.Keys(fresh)), func(id topology.NodeID) bool {
		return id == m.cfg.Self.ID || fresh[id].EndedDigest == digest
	})
	// A node that fails is asked again with the next status.
	responses, _ := peers.AskAll[[]report.Node](ctx, m.cfg.Peers, differing, endedReportsCall, ended, reportTimeout)
	for _, id := range differing {
		m.history.Merge(m.cfg.Consensus.State(), responses[id])
	}
}

// handleEndedReports handles a peer's endedReportsCall.
func (m *monitor) handleEndedReports(_ context.Context, theirs []report.Node) ([]report.Node, error) {
	own := m.endedReports()
	m.history.Merge(m.cfg.Consensus.State(), theirs)
	return own, nil
}

// endedReports returns the last reports of ended incarnations, without the dead letters that those have handed over. It omits
// the reports that count nothing.
func (m *monitor) endedReports() []report.Node {
	ended := m.history.Ended(m.cfg.Consensus.State())
	for i, r := range ended {
		if m.cfg.Letters.HandedOver(r.ID, r.Boot) {
			ended[i].Dead = nil
		}
	}
	return slices.DeleteFunc(ended, func(r report.Node) bool { return len(r.Roles) == 0 && len(r.Dead) == 0 })
}

// allNodes returns the IDs of the voters and of the nodes in the roster, without duplicates.
func allNodes(s *state.State) []topology.NodeID {
	ids := slices.Clone(s.Voters) // A dead voter is evicted from the roster, but stays a voter until it can be replaced.
	for _, node := range s.Roster {
		if !slices.Contains(ids, node.ID) {
			ids = append(ids, node.ID)
		}
	}
	return ids
}

// findBottlenecks serves `weir why`. It collects a sample from every node, and explains what limits the throughput. The
// result also lists the nodes that died and dropped out of the roster, unless they are ephemeral.
func (m *monitor) findBottlenecks(ctx context.Context, pipeline string) (api.Why, error) {
	if pipeline != "" {
		if err := names.Pipeline(m.cfg.Consensus.State(), pipeline); err != nil { // checks that the pipeline exists
			return api.Why{}, err
		}
	}
	// Concurrent callers share one round of samples, so that many callers cost the other nodes no more than one.
	samples, _, _ := m.sampling.Do("", func() (any, error) {
		ids, timeout := m.cfg.Peers.Roster(), sampleTimeout+m.cfg.Slack() // Slack is a margin for timeouts
		samples, _ := peers.AskAll[why.Sample](context.WithoutCancel(ctx), m.cfg.Peers, ids, "sample", struct{}{}, timeout)
		return samples, nil
	})
	s := m.cfg.Consensus.State()
	out := why.Explain(s, samples.(map[topology.NodeID]why.Sample), pipeline)
	for _, member := range m.cfg.Gossip.Members() {
		_, inRoster := s.Node(member.ID)
		ephemeral := slices.Contains(member.Tags, topology.TagEphemeral)
		if member.State == gossip.StateDead && !inRoster && !ephemeral && !s.HasLeft(member.ID, member.Boot) {
			out.Dead = append(out.Dead, string(member.ID))
		}
	}
	return out, ctx.Err()
}

// handleSample handles a peer's "sample" request. It takes one report at the start of why.Window and one at its end,
// and measures CPU usage in between.
func (m *monitor) handleSample(ctx context.Context, _ struct{}) (s why.Sample, err error) {
	cpu := make(chan why.Sample, 1) // buffered, because the result may arrive too late to be read
	if !m.cfg.Simulated {
		go func() { // exits by itself; the response must not wait for it
			used, saturated := host.MeasureCPU(why.Window - cpuStatsTimeout/2)
			cpu <- why.Sample{CPU: used, CPUSpent: saturated}
		}()
	}
	m.cfg.Runner.MeasureLag(lagInterval, 0) // 0: start a measurement, but do not wait for it
	start, before := time.Now(), m.localReport()
	if err := wait.Sleep(ctx, why.Window); err != nil {
		return s, err
	}
	m.cfg.Runner.MeasureLag(why.Window, lagTimeout/2) // a second measurement shows whether the lag is growing
	took, after := time.Since(start), m.localReport()
	select {
	case s = <-cpu:
	case <-time.After(cpuStatsTimeout):
	}
	s.Before, s.After, s.Took, s.CPUs = before, after, took, runtime.NumCPU()
	return s, nil
}

// showNode serves GET /v1/nodes/{node}. It fetches the machine and process stats from the named node; "-" is this one.
func (m *monitor) showNode(ctx context.Context, in *nodeParams) (*api.Answer[api.NodeDetail], error) {
	if in.Node == "-" {
		return api.Reply(m.handleNodeDetail(ctx, struct{}{}))
	}
	s, id := m.cfg.Consensus.State(), topology.NodeID(in.Node)
	if _, known := s.Node(id); !known {
		return nil, names.NoNode(s, in.Node)
	}
	ctx, cancel := m.cfg.Peers.WithTimeout(ctx, id, reportTimeout+m.cfg.Slack())
	defer cancel()
	detail, err := peers.AskOne[api.NodeDetail](ctx, m.cfg.Peers, id, "node", struct{}{})
	if err != nil {
		return nil, api.NoAnswer.Errorf("node %s does not respond", in.Node)
	}
	return api.Reply(detail, nil)
}

// handleNodeDetail handles a peer's "node" request. It describes this node's machine, processes, roles and running
// jobs.
func (m *monitor) handleNodeDetail(context.Context, struct{}) (api.NodeDetail, error) {
	self := m.cfg.Self
	own := report.Survey{Last: map[topology.NodeID]report.Node{self.ID: m.localReport()}} // a survey of this node alone
	detail := api.NodeDetail{
		ID: string(self.ID), Addr: self.Addr, Host: host.Machine(cmp.Or(m.cfg.DataDir, ".")), Processes: host.Processes(),
		Roles: own.Roles(m.cfg.Consensus.State()), Jobs: []api.NodeJob{},
	}
	for _, w := range m.cfg.Runner.Jobs.All() {
		detail.Jobs = append(detail.Jobs, api.NodeJob{ID: w.Job, Pipeline: w.Pipeline, Role: w.Role, StartMS: w.Since.UnixMilli()})
	}
	return detail, nil
}

// maxFullScrapeNodes is the size of the largest cluster in which every node polls all the others when it is scraped. In
// larger clusters only the voters do, because the number of reports would otherwise grow quadratically.
const maxFullScrapeNodes = 20

// metricsParams holds the parameters of GET /metrics.
type metricsParams struct {
	Nodes string `query:"nodes" enum:"self,all" default:"self" doc:"all: also the roles and edges of the other nodes"`
}

// serveMetrics serves GET /metrics in the Prometheus text format. Pipeline metrics need reports from all nodes, so in a
// large cluster only the voters provide them unless the client passes nodes=all.
func (m *monitor) serveMetrics(ctx context.Context, in *metricsParams) ([]byte, error) {
	self, raft, all := m.cfg.Self.ID, m.cfg.Consensus, in.Nodes == "all"
	out := metrics.Scrape{
		Version: m.cfg.Version, State: raft.State(), Leads: raft.ConfirmedLeader(), Quorum: raft.Quorum(), Members: m.cfg.Gossip.Members(),
		Reports: map[topology.NodeID]report.Node{self: m.reportFor(reportRequest{Lag: true})},
	}
	if s := out.State; all || len(s.Roster) <= maxFullScrapeNodes || s.IsVoter(self) {
		reports := m.fetchReports(ctx, allNodes(s), reportRequest{Lag: all})
		out.Pipelines = m.history.Keep(s, reports).Status(s, self, out.Members, out.Quorum).Pipelines
		if all {
			out.Reports = reports
		}
	}
	return out.Text()
}
