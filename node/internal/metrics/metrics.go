// Package metrics exports the status reports of nodes in the Prometheus text format. It keeps no counters of its own, but
// derives all values from those reports at each scrape, and so adds no work for each record. Label values are the names
// of nodes, pipelines and roles, so the cluster state bounds their cardinality.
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

	"weir/consensus/state"
	"weir/gossip"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/node/internal/report"
	"weir/stream"
	"weir/stream/send"
	"weir/topology"
)

// Scrape is the input of one Prometheus scrape: a snapshot of what a node knows. It implements prometheus.Collector.
type Scrape struct {
	Version string
	State   *state.State
	Leads   bool // this node is the Raft leader
	Quorum  bool // this node has had recent contact with a leader
	Members []gossip.Member
	Reports map[topology.NodeID]report.Node

	// Pipelines has the status of each pipeline, as "weir status" shows it. That takes the reports of all nodes, so the field
	// is nil if this node has not queried the others.
	Pipelines []api.Pipeline
}

// Text renders the metrics of the scrape, and those of this process, in the Prometheus text format 0.0.4.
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

func newDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("weir_"+name, help, labels, nil)
}

// Cluster-wide metrics, as seen by the scraped node.
var (
	buildInfo      = newDesc("build_info", "The version of the program; always 1.", "version", "goversion")
	isLeader       = newDesc("raft_is_leader", "1 if this node leads.")
	hasQuorum      = newDesc("raft_has_quorum", "1 if this node has just heard of a leader.")
	raftTerm       = newDesc("raft_term", "The term of the last leader.")
	leaderChanges  = newDesc("leader_changes_total", "Elections that were won after the first.")
	gossipMembers  = newDesc("gossip_members", "Nodes that gossip knows.", "state")
	pipelineFailed = newDesc("pipeline_failed", "1 if the pipeline has failed.", "pipeline")
	stateCopies    = newDesc("state_copies", "Nodes in the cluster that have all the state of a shard.", "pipeline", "role", "shard")
	copiesWanted   = newDesc("state_copies_wanted", "Nodes that should have the state of a shard.", "pipeline", "role", "shard")
	pipelineState  = newDesc("pipeline_state", "1 for the state that weir status shows, and 0 for the others.", "pipeline", "state")
	jobCount       = newDesc("jobs", "Jobs that the cluster keeps.", "pipeline", "state")
)

// pipelineStates are the values of api.Pipeline.State.
var pipelineStates = []string{"running", "waiting", "paused", "scheduled", "ending", "finished", "failed"}

// Metrics of a pipeline with a schedule.
var (
	lastSuccess = newDesc("schedule_last_success_timestamp_seconds", "When the last successful run ended; 0 before the first.", "pipeline")
	nextRun     = newDesc("schedule_next_run_timestamp_seconds", "The first due time that has no run yet.", "pipeline")
)

// Metrics of a node, of its roles, and of their outgoing edges.
var (
	heldBytes       = newDesc("held_bytes", "Bytes of records that the node keeps until they are acked.", "node")
	heldLimitBytes  = newDesc("held_limit_bytes", "The most that the node may hold.", "node")
	diskUnhealthy   = newDesc("disk_sick", "1 while the disk of the node's state is full, hung or failed; else absent.", "node", "cause")
	quicRTT         = newDesc("quic_rtt_seconds", "The smoothed round trip to a node with which there are links.", "node", "peer")
	roleRejected    = newDesc("role_refused", "1 while the node refuses a role that it was given; else absent.", "node", "pipeline", "role")
	recordsTotal    = newDesc("records_total", "Records of a role, by what became of them.", "node", "pipeline", "role", "what")
	callsTotal      = newDesc("calls_total", "Calls of a program or an endpoint: made, repeated or remembered. Subtract reused from repeated.", "node", "pipeline", "role", "what")
	bytesTotal      = newDesc("bytes_total", "Bytes of the records that a role has read or got.", "node", "pipeline", "role")
	roleSeconds     = newDesc("role_seconds_total", "Time of the handlers of a role.", "node", "pipeline", "role", "state")
	inflightRecords = newDesc("edge_inflight_records", "Records that were sent and are not acked.", "node", "pipeline", "from", "to")
	creditUsed      = newDesc("edge_credit_used_ratio", "The part of its credit that an edge has used.", "node", "pipeline", "from", "to")
	batchBytes      = newDesc("edge_batch_bytes_total", "Bytes sent to other nodes, before compression.", "node", "pipeline", "from", "to")
	wireBytes       = newDesc("edge_wire_bytes_total", "Bytes sent to other nodes, after compression.", "node", "pipeline", "from", "to")
	edgeLatency     = newDesc("edge_latency_seconds", "Time from sending a record to the end of its handler.", "node", "pipeline", "from", "to")
)

// Metrics of a tap, summed over the partitions that a node measures.
var (
	tapLag       = newDesc("tap_lag", "Input that is not acked yet; absent while it cannot be measured.", "node", "pipeline", "role", "unit")
	tapInput     = newDesc("tap_input", "All input, the acked part included, if it has an end.", "node", "pipeline", "role", "unit")
	lagFiles     = newDesc("tap_lag_files", "Files or objects that are not acked to their end.", "node", "pipeline", "role")
	rejected     = newDesc("tap_rejected_total", "Requests that an HTTP tap has rejected.", "node", "pipeline", "role", "status")
	lagAge       = newDesc("tap_lag_age_seconds", "Time since the lag was measured.", "node", "pipeline", "role")
	tapFarBehind = newDesc("tap_behind", "1 if the tap is far behind its input.", "node", "pipeline", "role")
)

// Metrics of unhealthy nodes. A node evaluates the health of the nodes that it sends records to. The label "node" names
// that sending node, "peer" the one that it found unhealthy, and "role" the role that the peer runs.
var (
	peerUnhealthy = newDesc("peer_sick", "1 while the peer is sick, and 0 after that.", "node", "pipeline", "role", "peer", "cause")
	peerEjections = newDesc("peer_taken_out_total", "How often the peer was taken out of its role.", "node", "pipeline", "role", "peer")
)

// Describe implements prometheus.Collector. It sends no descriptors, because each registry is used only once.
func (Scrape) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s Scrape) Collect(ch chan<- prometheus.Metric) {
	out := sampleWriter(ch)
	out.gauge(buildInfo, 1, s.Version, runtime.Version())
	out.boolGauge(isLeader, s.Leads)
	out.boolGauge(hasQuorum, s.Quorum)
	out.gauge(raftTerm, float64(s.State.Term))
	out.counter(leaderChanges, float64(max(s.State.Elections, 1)-1))
	states := map[gossip.State]int{gossip.StateAlive: 0, gossip.StateDead: 0, gossip.StateLeft: 0}
	for _, m := range s.Members {
		// Count a dead node as having left if it was ephemeral or has been declared lost (GaveUp), so that it triggers no alert.
		expectedAlive := !slices.Contains(m.Tags, topology.TagEphemeral) && !s.State.GaveUp(m.ID)
		if m.State == gossip.StateDead && !expectedAlive {
			m.State = gossip.StateLeft
		}
		states[m.State]++
	}
	for state, n := range states {
		out.gauge(gossipMembers, float64(n), string(state))
	}
	for _, p := range s.State.Pipelines {
		out.writePipeline(p)
		for _, sh := range report.Shards(s.State, p) {
			out.gauge(stateCopies, float64(sh.Copies), p.Name, sh.Role, strconv.Itoa(sh.Number))
			out.gauge(copiesWanted, float64(p.Copies(sh.Role)), p.Name, sh.Role, strconv.Itoa(sh.Number))
		}
	}
	for _, p := range s.Pipelines {
		for _, state := range pipelineStates {
			out.boolGauge(pipelineState, p.State == state, p.Name, state)
		}
	}
	for _, r := range s.Reports {
		out.writeNode(s.State, r)
	}
}

// sampleWriter sends the samples of a scrape to the Prometheus registry.
type sampleWriter chan<- prometheus.Metric

func (out sampleWriter) writePipeline(p state.Pipeline) {
	out.boolGauge(pipelineFailed, p.Failed != nil, p.Name)
	if p.Schedule.Cron != "" {
		out.gauge(lastSuccess, float64(p.Runs.SucceededMS)/1000, p.Name)
	}
	if p.Runs.NextMS != 0 {
		out.gauge(nextRun, float64(p.Runs.NextMS)/1000, p.Name)
	}
	if p.Jobs == nil {
		return
	}
	states := map[state.JobState]int{
		state.JobDone: 0, state.JobFailed: 0, state.JobTimedOut: 0, state.JobCancelled: 0,
	}
	ready := p.Jobs.Backlog.Ready()
	// The state "accepted" covers the jobs in progress (Open), and those in the backlog that are due (Ready). The rest of the
	// backlog is "scheduled" for a later time.
	states[state.JobAccepted] = len(p.Jobs.Open) + ready
	states[state.JobScheduled] = p.Jobs.Backlog.Len() - ready
	for _, job := range p.Jobs.Ended {
		states[job.State]++
	}
	for state, n := range states {
		out.gauge(jobCount, float64(n), p.Name, string(state))
	}
}

func (out sampleWriter) writeNode(s *state.State, n report.Node) {
	id := string(n.ID)
	out.gauge(heldBytes, float64(n.Held), id) // bytes of unacked records
	out.gauge(heldLimitBytes, float64(n.Memory), id)
	if n.SickDisk.Cause != "" {
		out.gauge(diskUnhealthy, 1, id, n.SickDisk.Cause)
	}
	for peer, path := range n.Paths {
		out.gauge(quicRTT, path.RTT.Seconds(), id, string(peer))
	}
	// Refused returns the roles that the node was assigned but cannot run, as "pipeline/role".
	for name := range report.Refused(s, n) {
		pipeline, role, _ := strings.Cut(name, "/")
		out.gauge(roleRejected, 1, id, pipeline, role)
	}
	roles := make(map[[2]string]report.Role) // a role may be reported twice while its pipeline changes
	for _, r := range n.Roles {
		key := [2]string{r.Pipeline, r.Role}
		roles[key] = r.Plus(roles[key]) // sums the counters
	}
	// Several edges may lead to one role, and each reports its unhealthy peers. Merge those reports for each pipeline, so that
	// no sample is written twice.
	unhealthy := make(map[string][]api.SickNode)
	for _, r := range roles {
		out.writeRole(id, r)
		out.writeTapLag(id, r)
		for status, n := range r.RejectedRequests {
			out.counter(rejected, float64(n), id, r.Pipeline, r.Role, strconv.Itoa(status))
		}
		for _, e := range r.Edges {
			unhealthy[r.Pipeline] = healthreport.Merge(unhealthy[r.Pipeline], e.Unhealthy)
		}
	}
	for pipeline, peers := range unhealthy {
		for _, peer := range peers {
			_, inRoster := s.Node(topology.NodeID(peer.Node))
			// The gauge is 0 once the problem is over, because the peer has recovered or left. Times counts its ejections.
			out.boolGauge(peerUnhealthy, inRoster && !peer.Over(), id, pipeline, peer.Role, peer.Node, peer.Cause)
			out.counter(peerEjections, float64(peer.Times), id, pipeline, peer.Role, peer.Node)
		}
	}
}

func (out sampleWriter) writeRole(node string, r report.Role) {
	// Taken counts the records that a tap has read, or that any other role has handled.
	counts := map[string]uint64{"taken": r.Taken(), "duplicate": r.Dups, "dead": r.Dead}
	for _, e := range r.Edges {
		counts["acked"] += e.Acked
		counts["nacked"] += e.Nacked
		counts["redelivered"] += e.RedeliveredTotal
		counts["dropped"] += e.DroppedTotal
		labels := []string{node, r.Pipeline, e.From, e.To}
		out.gauge(inflightRecords, float64(e.InflightRecords), labels...)
		out.gauge(creditUsed, float64(e.CreditUsed)/float64(max(e.CreditLimit, 1)), labels...)
		out.writeLatency(e.Latency, labels)
		if e.WireBytesTotal > 0 {
			out.counter(batchBytes, float64(e.BatchBytesTotal), labels...)
			out.counter(wireBytes, float64(e.WireBytesTotal), labels...)
		}
	}
	for outcome, n := range counts {
		out.counter(recordsTotal, float64(n), node, r.Pipeline, r.Role, outcome)
	}
	if r.Calls.Made+r.Calls.Remembered > 0 { // Remembered counts hits in the response cache
		out.counter(callsTotal, float64(r.Calls.Made), node, r.Pipeline, r.Role, "made")
		out.counter(callsTotal, float64(r.Calls.Repeated), node, r.Pipeline, r.Role, "repeated")
		out.counter(callsTotal, float64(r.Calls.Remembered), node, r.Pipeline, r.Role, "remembered")
		// Repeated counts the calls whose results were discarded, and Reused those among them whose results a retry could use
		// after all. That retry may be on another node, so only the sums over all nodes can be subtracted from each other.
		if r.Calls.Reused > 0 {
			out.counter(callsTotal, float64(r.Calls.Reused), node, r.Pipeline, r.Role, "reused")
		}
	}
	out.counter(bytesTotal, float64(r.Bytes), node, r.Pipeline, r.Role)
	out.counter(roleSeconds, r.Times.Busy.Seconds(), node, r.Pipeline, r.Role, "busy")
	out.counter(roleSeconds, r.Times.Blocked.Seconds(), node, r.Pipeline, r.Role, "blocked")
	out.counter(roleSeconds, r.Times.Idle.Seconds(), node, r.Pipeline, r.Role, "idle")
}

// writeTapLag writes the lag of a tap. If one of its partitions cannot be measured, only the age of the last
// measurement is written.
func (out sampleWriter) writeTapLag(node string, r report.Role) {
	lag, failed := r.Lag()
	if !lag.Known() {
		return
	}
	out.gauge(lagAge, lag.AgeSeconds, node, r.Pipeline, r.Role)
	if failed {
		return
	}
	// Behind is the amount of input that is not acked yet. Far is set if the tap would need more than 10 seconds for that
	// amount at its current rate.
	out.gauge(tapLag, float64(lag.Behind), node, r.Pipeline, r.Role, lag.Unit)
	out.boolGauge(tapFarBehind, lag.Far, node, r.Pipeline, r.Role)
	if lag.Total > 0 {
		out.gauge(tapInput, float64(lag.Total), node, r.Pipeline, r.Role, lag.Unit)
	}
	if lag.Unit == string(stream.LagBytes) {
		out.gauge(lagFiles, float64(lag.Files), node, r.Pipeline, r.Role)
	}
}

// writeLatency writes the latency histogram of an edge. The edge measures with fine buckets: countsByBucket maps the index
// of each to its count, and send.BucketMax gives its upper bound in microseconds.
//
// The exported histogram is coarser, with one bucket for each power of 4 from 64 µs to 67 s. No fine bucket straddles one
// of these bounds, so the counts are exact. The sum takes each latency to be the upper bound of its fine bucket, which
// overestimates by up to 25%.
func (out sampleWriter) writeLatency(countsByBucket map[int]uint64, labels []string) {
	var count, micros uint64
	for i, n := range countsByBucket {
		count += n
		micros += n * send.BucketMax(i)
	}
	buckets := make(map[float64]uint64)
	for bound := uint64(1 << 6); bound <= 1<<26; bound *= 4 {
		var below uint64
		for i, n := range countsByBucket {
			if send.BucketMax(i) < bound {
				below += n
			}
		}
		buckets[float64(bound)/1e6] = below
	}
	out <- prometheus.MustNewConstHistogram(edgeLatency, count, float64(micros)/1e6, buckets, labels...)
}

func (out sampleWriter) counter(d *prometheus.Desc, value float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, value, labels...)
}

func (out sampleWriter) gauge(d *prometheus.Desc, value float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

func (out sampleWriter) boolGauge(d *prometheus.Desc, on bool, labels ...string) {
	value := 0.0
	if on {
		value = 1
	}
	out.gauge(d, value, labels...)
}
