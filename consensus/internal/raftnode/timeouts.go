package raftnode

import (
	"math/rand/v2"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/internal/base/rto"
	"weir/internal/base/wait"
	"weir/topology"
)

// Raft's timeouts follow the rule of package rto: as long as the measured round trips and writes need and, for elections,
// twice as long after each term that found no leader. Stalls of the CPU are too irregular to measure, so overloaded voters
// have fixed minimums instead. Timeouts affect only liveness, since nothing is committed without a majority.

// What a voter waits for. A write often queues behind another, such as that of the saved State.
var (
	// A leader sends its next heartbeat after the response to the last one. Heartbeats wait for no disk.
	awaitHeartbeat = rto.Operation{Base: ElectionTimeout, RoundTrips: 1}
	// A leader that leaves idle mode resumes its heartbeats only between two of its own writes.
	awaitMajority = rto.Operation{Base: ElectionTimeout, RoundTrips: 1, Writes: 1}
	// The candidate and then the voter store a term and a vote. Raft's random extension covers the fourth write.
	awaitVotes = rto.Operation{Base: ElectionTimeout, RoundTrips: 1, Writes: 3}

	awaitResponse = rto.Operation{Base: RPCTimeout, RoundTrips: 2}            // the connection may be new
	awaitMainLoop = rto.Operation{Base: RPCTimeout, RoundTrips: 2, Writes: 2} // raft may be busy writing
	awaitAppend   = rto.Operation{Base: AppendTimeout, RoundTrips: 2, Writes: 2}
	// AwaitTransfer is one step of a transfer of the leadership.
	AwaitTransfer = rto.Operation{Base: leaderTransferTimeout, RoundTrips: 2, Writes: 3}
)

const (
	// OverloadedSilence keeps a leader that stalls for 3 s.
	OverloadedSilence = 3500 * time.Millisecond
	// overloadedElection lets an election succeed among voters that stall for 1.5 s.
	overloadedElection = 1600 * time.Millisecond
	// timeoutStep is the precision of raft's timeouts. It keeps the noise in the measurements from restarting timers.
	timeoutStep = 100 * time.Millisecond
)

// timeouts is one set of raft's timeouts.
type timeouts struct {
	silence  time.Duration // how long a follower waits for its leader
	lease    time.Duration // how long a leader waits for a majority
	election time.Duration // a candidate tries again after one to two times this duration
}

// conditions holds all that raft's timeouts depend on.
type conditions struct {
	leader      rto.Latency // of the leader, or as servers if there is none
	servers     rto.Latency // of the slowest server
	failedTerms int         // since the last leader
	overloaded  bool
}

func (c conditions) timeouts() timeouts {
	t := timeouts{
		silence:  awaitHeartbeat.Timeout(c.leader, 0).Round(timeoutStep),
		lease:    awaitMajority.Timeout(rto.Latency{RoundTrip: c.servers.RoundTrip, Write: c.leader.Write}, 0).Round(timeoutStep),
		election: min(awaitVotes.Timeout(c.servers, c.failedTerms).Round(timeoutStep), rto.Max/2),
	}
	if c.overloaded {
		return timeouts{max(t.silence, OverloadedSilence), max(t.lease, OverloadedSilence), max(t.election, overloadedElection)}
	}
	return t
}

// leaderlessPeriod describes the time since a voter last knew a leader.
type leaderlessPeriod struct {
	lastLeader state.Server // until its silence has been noticed
	term       uint64       // the latest
	newTerms   int          // how often the term has changed; pre-vote keeps it from changing while no majority is connected
	overloaded bool         // at any time
}

// observeConditions brings v.leaderless up to date, and returns the current conditions.
func (v *Voter) observeConditions(leader state.Server, overloaded bool) conditions {
	period, term := &v.leaderless, v.raft.CurrentTerm()
	if leader != "" {
		*period = leaderlessPeriod{lastLeader: leader, term: term}
	} else if term != period.term {
		period.term = term
		period.newTerms++
	}
	// The last leader may have died of its disk, which must not prolong the election. If it is alive, it reports again.
	if leader == "" && period.lastLeader != "" {
		v.transport.latencies.RecordWrite(period.lastLeader.Node(), 0)
		period.lastLeader = ""
	}
	period.overloaded = period.overloaded || overloaded
	var nodes []topology.NodeID
	for _, server := range v.raft.GetConfiguration().Configuration().Servers {
		nodes = append(nodes, nodeOfServer(server.ID))
	}
	servers := v.transport.latencies.Slowest(nodes...)
	c := conditions{leader: servers, servers: servers, failedTerms: max(period.newTerms-1, 0), overloaded: period.overloaded}
	if leader != "" {
		c.leader = v.transport.latencies.Slowest(leader.Node())
	}
	return c
}

// adaptTimeouts sets raft's timeouts for the current conditions. idle means that the log is not changing.
func (v *Voter) adaptTimeouts(overloaded, idle bool) {
	if v.internals == nil {
		return
	}
	leader := v.Leader()
	c := v.observeConditions(leader, overloaded)
	next := c.timeouts()
	if leader == "" {
		// Each change restarts a candidate's timer, which would never expire if it followed every small decrease.
		if next.election > v.timeouts.election/2 {
			next.election = max(next.election, v.timeouts.election)
		}
		next.silence = max(next.silence, next.election) // A follower that has voted gives its candidate time.
	}
	v.transport.overloaded.Store(c.overloaded)
	v.setTimeouts(next, idle)
}

// setTimeouts stores t in raft's configuration, and makes the running timers follow.
func (v *Voter) setTimeouts(t timeouts, idle bool) {
	if v.internals == nil {
		return
	}
	v.timeouts = t
	// A leader uses raft's HeartbeatTimeout only to derive its heartbeat rate, which must suit its quickest follower.
	heartbeat := t.silence
	if v.IsLeader() && idle {
		heartbeat = idleHeartbeatTimeout
	} else if v.IsLeader() {
		heartbeat = ElectionTimeout
	}
	old := v.internals.config.Load().(raft.Config)
	conf := old
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = heartbeat, t.election, t.lease
	v.internals.config.Store(conf)
	switch role := v.raft.State(); {
	case role == raft.Candidate:
		if t.election != old.ElectionTimeout {
			v.internals.recheckTimer()
		}
	case heartbeat < old.HeartbeatTimeout: // Cut short the waits that began with the longer timeout.
		v.internals.recheckTimer()
		v.raft.VerifyLeader() // makes a leader send heartbeats; the result is not needed
	// By itself, raft notices a silent leader only after up to three times the timeout. The random delay avoids split votes.
	case role == raft.Follower && heartbeat > ElectionTimeout && v.sinceLeaderContact(time.Now()) > heartbeat:
		time.AfterFunc(rand.N(ElectionTimeout), v.internals.recheckTimer)
	}
}

// setCompaction changes when raft takes snapshots, and leaves its timeouts as they are.
func (v *Voter) setCompaction(p compactionPolicy) error {
	if v.internals == nil {
		conf := v.raft.ReloadableConfig()
		conf.SnapshotThreshold, conf.TrailingLogs = p.threshold, p.trailing
		return v.raft.ReloadConfig(conf)
	}
	conf := v.internals.config.Load().(raft.Config)
	conf.SnapshotThreshold, conf.TrailingLogs = p.threshold, p.trailing
	v.internals.config.Store(conf)
	return nil
}

// raftInternals points to two private fields of a raft.Raft, and takes the place of its ReloadConfig. That method cannot
// change the lease, and rejects a lease above HeartbeatTimeout or an ElectionTimeout below it. Only the owner may store a
// configuration.
type raftInternals struct {
	config         *atomic.Value // holds the raft.Config, which raft loads for each use
	followerNotify *chan struct{}
}

// HasFixedTimeouts reports whether this version of the library keeps weir from changing the timeouts.
func (v *Voter) HasFixedTimeouts() bool { return v.internals == nil }

// findRaftInternals returns nil if this version of the library lacks the fields.
func findRaftInternals(r *raft.Raft) *raftInternals {
	in := &raftInternals{privateField[atomic.Value](r, "conf"), privateField[chan struct{}](r, "followerNotifyCh")}
	if in.config == nil || in.followerNotify == nil {
		return nil
	}
	if _, ok := in.config.Load().(raft.Config); !ok {
		return nil
	}
	return in
}

func privateField[T any](r *raft.Raft, name string) *T {
	field := reflect.ValueOf(r).Elem().FieldByName(name)
	if !field.IsValid() || field.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(field.Addr().UnsafePointer())
}

// recheckTimer makes a follower check now whether its leader has been silent for too long, and a candidate restart its
// timer if the election timeout has changed.
func (in *raftInternals) recheckTimer() { wait.Notify(*in.followerNotify) }
