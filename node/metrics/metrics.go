// Package metrics, which programs that use weir do not need, writes the reports of nodes as Prometheus reads them. It counts nothing
// itself: a scrape costs one report, and a record costs nothing. All labels are names of nodes, pipelines and roles, so their number is
// bounded by the State.
package metrics

import (
	"bytes"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"weir/consensus"
	"weir/gossip"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/node/report"
	"weir/stream"
	"weir/topology"
)

// Scrape is what a node knows at one moment.
type Scrape struct {
	Version string
	State   *consensus.State
	Leads   bool
	Quorum  bool
	Members []gossip.Member
	Reports map[topology.NodeID]report.Node

	// Pipelines are as in the status of the cluster. They are nil if the node has not asked the others.
	Pipelines []api.Pipeline
}

// Text returns the metrics of the scrape and of this process, in the text format 0.0.4.
func (s Scrape) Text() ([]byte, error) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	families, err := registry.Gather()
	if err != nil {
		return nil, err
	}
	var text bytes.Buffer
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(&text, family); err != nil {
			return nil, err
		}
	}
	return text.Bytes(), nil
}

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("weir_"+name, help, labels, nil)
}

// The metrics of the cluster, as the node that is asked sees it.
var (
	buildInfo     = describe("build_info", "The version of the program; always 1.", "version", "goversion")
	isLeader      = describe("raft_is_leader", "1 if this node leads.")
	hasQuorum     = describe("raft_has_quorum", "1 if this node has just heard of a leader.")
	term          = describe("raft_term", "The term of the last leader.")
	leaderChanges = describe("leader_changes_total", "Elections that were won after the first.")
	members       = describe("gossip_members", "Nodes that gossip knows.", "state")
	failed        = describe("pipeline_failed", "1 if the pipeline has failed.", "pipeline")
	stateCopies   = describe("state_copies", "Nodes in the cluster that have all the state of a shard.", "pipeline", "role", "shard")
	copiesWanted  = describe("state_copies_wanted", "Nodes that should have the state of a shard.", "pipeline", "role", "shard")
	inState       = describe("pipeline_state", "1 for the state that weir status shows, and 0 for the others.", "pipeline", "state")
	jobs          = describe("jobs", "Jobs that the cluster keeps.", "pipeline", "state")
)

// pipelineStates are the values of api.Pipeline.State.
var pipelineStates = []string{"running", "waiting", "paused", "scheduled", "ending", "finished", "failed"}

// The metrics of a pipeline with a schedule.
var (
	lastSuccess = describe("schedule_last_success_timestamp_seconds", "When the last successful run ended; 0 before the first.", "pipeline")
	nextRun     = describe("schedule_next_run_timestamp_seconds", "The first due time that has no run yet.", "pipeline")
)

// The metrics of a node, its roles, and the edges that start there.
var (
	held        = describe("held_bytes", "Bytes of records that the node keeps until they are acked.", "node")
	heldMax     = describe("held_limit_bytes", "The most that the node may hold.", "node")
	diskSick    = describe("disk_sick", "1 while the disk of the node's state is full, hung or failed; else absent.", "node", "cause")
	rtt         = describe("quic_rtt_seconds", "The smoothed round trip to a node with which there are links.", "node", "peer")
	refused     = describe("role_refused", "1 while the node refuses a role that it was given; else absent.", "node", "pipeline", "role")
	records     = describe("records_total", "Records of a role, by what became of them.", "node", "pipeline", "role", "what")
	calls       = describe("calls_total", "Calls of a program or an endpoint: made, repeated or remembered.", "node", "pipeline", "role", "what")
	taken       = describe("bytes_total", "Bytes of the records that a role has read or got.", "node", "pipeline", "role")
	roleSeconds = describe("role_seconds_total", "Time of the handlers of a role.", "node", "pipeline", "role", "state")
	inflight    = describe("edge_inflight_records", "Records that were sent and are not acked.", "node", "pipeline", "from", "to")
	creditUsed  = describe("edge_credit_used_ratio", "The part of its credit that an edge has used.", "node", "pipeline", "from", "to")
	batchBytes  = describe("edge_batch_bytes_total", "Bytes sent to other nodes, before compression.", "node", "pipeline", "from", "to")
	wireBytes   = describe("edge_wire_bytes_total", "Bytes sent to other nodes, after compression.", "node", "pipeline", "from", "to")
	latency     = describe("edge_latency_seconds", "Time from sending a record to the end of its handler.", "node", "pipeline", "from", "to")
)

// The metrics of a tap, summed over the partitions that a node measures.
var (
	lag       = describe("tap_lag", "Input that is not acked yet; absent while it cannot be measured.", "node", "pipeline", "role", "unit")
	input     = describe("tap_input", "All input, the acked part included, if it has an end.", "node", "pipeline", "role", "unit")
	lagFiles  = describe("tap_lag_files", "Files or objects that are not acked to their end.", "node", "pipeline", "role")
	lagAge    = describe("tap_lag_age_seconds", "Time since the lag was measured.", "node", "pipeline", "role")
	farBehind = describe("tap_behind", "1 if the tap is far behind its input.", "node", "pipeline", "role")
)

// The metrics of sick nodes. node is the sender that has judged peer, a node of role.
var (
	peerSick = describe("peer_sick", "1 while the peer is sick, and 0 after that.", "node", "pipeline", "role", "peer", "cause")
	takenOut = describe("peer_taken_out_total", "How often the peer was taken out of its role.", "node", "pipeline", "role", "peer")
)

// Describe is part of prometheus.Collector. It describes nothing, since each registry is used once.
func (Scrape) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (s Scrape) Collect(to chan<- prometheus.Metric) {
	out := samples(to)
	out.gauge(buildInfo, 1, s.Version, runtime.Version())
	out.flag(isLeader, s.Leads)
	out.flag(hasQuorum, s.Quorum)
	out.gauge(term, float64(s.State.Term))
	out.counter(leaderChanges, float64(max(s.State.Elections, 1)-1))
	states := map[gossip.State]int{gossip.StateAlive: 0, gossip.StateDead: 0, gossip.StateLeft: 0}
	for _, m := range s.Members {
		missed := !slices.Contains(m.Tags, topology.TagEphemeral) && !s.State.GaveUp(m.ID)
		if m.State == gossip.StateDead && !missed {
			m.State = gossip.StateLeft
		}
		states[m.State]++
	}
	for state, n := range states {
		out.gauge(members, float64(n), string(state))
	}
	for _, p := range s.State.Pipelines {
		out.pipeline(p)
		for _, sh := range report.Shards(s.State, p) {
			out.gauge(stateCopies, float64(sh.Copies), p.Name, sh.Role, strconv.Itoa(sh.Number))
			out.gauge(copiesWanted, float64(p.Copies(sh.Role)), p.Name, sh.Role, strconv.Itoa(sh.Number))
		}
	}
	for _, p := range s.Pipelines {
		for _, state := range pipelineStates {
			out.flag(inState, p.State == state, p.Name, state)
		}
	}
	for _, r := range s.Reports {
		out.node(s.State, r)
	}
}

// samples takes the samples of a scrape.
type samples chan<- prometheus.Metric

func (out samples) pipeline(p consensus.Pipeline) {
	out.flag(failed, p.Failed != nil, p.Name)
	if p.Schedule.Cron != "" {
		out.gauge(lastSuccess, float64(p.Runs.SucceededMS)/1000, p.Name)
	}
	if p.Runs.NextMS != 0 {
		out.gauge(nextRun, float64(p.Runs.NextMS)/1000, p.Name)
	}
	if p.Jobs == nil {
		return
	}
	states := map[consensus.JobState]int{
		consensus.JobDone: 0, consensus.JobFailed: 0, consensus.JobTimedOut: 0, consensus.JobCancelled: 0,
	}
	ready := p.Jobs.Backlog.Ready()
	states[consensus.JobAccepted] = len(p.Jobs.Open) + ready
	states[consensus.JobScheduled] = p.Jobs.Backlog.Len() - ready
	for _, job := range p.Jobs.Ended {
		states[job.State]++
	}
	for state, n := range states {
		out.gauge(jobs, float64(n), p.Name, string(state))
	}
}

func (out samples) node(s *consensus.State, n report.Node) {
	id := string(n.ID)
	out.gauge(held, float64(n.Held), id)
	out.gauge(heldMax, float64(n.Memory), id)
	if n.SickDisk.Cause != "" {
		out.gauge(diskSick, 1, id, n.SickDisk.Cause)
	}
	for peer, path := range n.Paths {
		out.gauge(rtt, path.RTT.Seconds(), id, string(peer))
	}
	for name := range report.Refused(s, n) {
		pipeline, role, _ := strings.Cut(name, "/")
		out.gauge(refused, 1, id, pipeline, role)
	}
	roles := make(map[[2]string]report.Role) // a role may be there twice while its pipeline changes
	for _, r := range n.Roles {
		key := [2]string{r.Pipeline, r.Role}
		roles[key] = r.Plus(roles[key])
	}
	found := make(map[string][]api.SickNode) // by pipeline, since several edges may lead to one role
	for _, r := range roles {
		out.role(id, r)
		out.lag(id, r)
		for _, e := range r.Edges {
			found[r.Pipeline] = healthreport.Merge(found[r.Pipeline], e.Sick)
		}
	}
	for pipeline, peers := range found {
		for _, peer := range peers {
			_, admitted := s.Node(topology.NodeID(peer.Node))
			out.flag(peerSick, admitted && !peer.Over(), id, pipeline, peer.Role, peer.Node, peer.Cause)
			out.counter(takenOut, float64(peer.Times), id, pipeline, peer.Role, peer.Node)
		}
	}
}

func (out samples) role(node string, r report.Role) {
	counts := map[string]uint64{"taken": r.Taken(), "duplicate": r.Dups, "dead": r.Dead}
	for _, e := range r.Edges {
		counts["acked"] += e.Acked
		counts["nacked"] += e.Nacked
		counts["redelivered"] += e.RedeliveredTotal
		counts["dropped"] += e.DroppedTotal
		labels := []string{node, r.Pipeline, e.From, e.To}
		out.gauge(inflight, float64(e.InflightRecords), labels...)
		out.gauge(creditUsed, float64(e.CreditUsed)/float64(max(e.CreditLimit, 1)), labels...)
		out.latency(e.Latency, labels)
		if e.WireBytesTotal > 0 {
			out.counter(batchBytes, float64(e.BatchBytesTotal), labels...)
			out.counter(wireBytes, float64(e.WireBytesTotal), labels...)
		}
	}
	for what, n := range counts {
		out.counter(records, float64(n), node, r.Pipeline, r.Role, what)
	}
	if r.Calls.Made+r.Calls.Remembered > 0 {
		out.counter(calls, float64(r.Calls.Made), node, r.Pipeline, r.Role, "made")
		out.counter(calls, float64(r.Calls.Repeated), node, r.Pipeline, r.Role, "repeated")
		out.counter(calls, float64(r.Calls.Remembered), node, r.Pipeline, r.Role, "remembered")
	}
	out.counter(taken, float64(r.Bytes), node, r.Pipeline, r.Role)
	out.counter(roleSeconds, r.Times.Busy.Seconds(), node, r.Pipeline, r.Role, "busy")
	out.counter(roleSeconds, r.Times.Blocked.Seconds(), node, r.Pipeline, r.Role, "blocked")
	out.counter(roleSeconds, r.Times.Idle.Seconds(), node, r.Pipeline, r.Role, "idle")
}

// lag writes the lag of a tap. If one of its partitions cannot be measured, only the age of the last lag is known.
func (out samples) lag(node string, r report.Role) {
	sum, failed := r.Lag()
	if !sum.Known() {
		return
	}
	out.gauge(lagAge, sum.AgeSeconds, node, r.Pipeline, r.Role)
	if failed {
		return
	}
	out.gauge(lag, float64(sum.Behind), node, r.Pipeline, r.Role, sum.Unit)
	out.flag(farBehind, sum.Far, node, r.Pipeline, r.Role)
	if sum.Total > 0 {
		out.gauge(input, float64(sum.Total), node, r.Pipeline, r.Role, sum.Unit)
	}
	if sum.Unit == string(stream.LagBytes) {
		out.gauge(lagFiles, float64(sum.Files), node, r.Pipeline, r.Role)
	}
}

// latency turns the histogram of an edge into one with a bucket for each power of 4 from 64 µs to 67 s. These are bounds of the edge's own
// buckets, so the counts are exact. The sum takes each record at the top of its bucket, which is up to 25 % too much.
func (out samples) latency(counts map[int]uint64, labels []string) {
	var count, micros uint64
	for i, n := range counts {
		count += n
		micros += n * stream.BucketMax(i)
	}
	buckets := make(map[float64]uint64)
	for bound := uint64(1 << 6); bound <= 1<<26; bound *= 4 {
		var below uint64
		for i, n := range counts {
			if stream.BucketMax(i) < bound {
				below += n
			}
		}
		buckets[float64(bound)/1e6] = below
	}
	out <- prometheus.MustNewConstHistogram(latency, count, float64(micros)/1e6, buckets, labels...)
}

func (out samples) counter(d *prometheus.Desc, value float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, value, labels...)
}

func (out samples) gauge(d *prometheus.Desc, value float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

func (out samples) flag(d *prometheus.Desc, on bool, labels ...string) {
	value := 0.0
	if on {
		value = 1
	}
	out.gauge(d, value, labels...)
}
