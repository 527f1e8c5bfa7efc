package raftnode

import (
	"math/rand/v2"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"weir/internal/base/wait"
)

// A voter has two levels of timeouts. Short ones replace a dead leader quickly, but on an overloaded machine every stall
// would start a new term. The voter switches to the long ones as soon as it, or a voter that it waits for, is overloaded.
// It switches back only while there is a leader, because hashicorp/raft restarts a candidate's timer at such a change.
// Timeouts affect only liveness, since nothing is committed without a majority.

// timeoutLevel is one set of raft's timeouts.
type timeoutLevel struct {
	silence  time.Duration // how long a follower waits for its leader, and a leader for a majority (its lease)
	election time.Duration // a candidate tries again after one to two times this duration
}

// OverloadedSilence is how long overloaded voters wait for a silent leader.
const OverloadedSilence = 3500 * time.Millisecond

var (
	normalTimeouts = timeoutLevel{silence: ElectionTimeout, election: ElectionTimeout}
	// overloadedTimeouts keep a leader that stalls for 3 s, and let an election succeed among voters that stall for 1.5 s.
	overloadedTimeouts = timeoutLevel{silence: OverloadedSilence, election: 1600 * time.Millisecond}
)

// setTimeouts selects the level of raft's timeouts. idle means that the log is not changing.
func (v *Voter) setTimeouts(overloaded, idle bool) {
	if v.internals == nil {
		return
	}
	if overloaded {
		v.level = overloadedTimeouts
	} else if v.Leader() != "" {
		v.level = normalTimeouts
	}
	// A leader uses raft's HeartbeatTimeout only to derive its heartbeat rate, which must suit followers at either level.
	heartbeat := v.level.silence
	if v.IsLeader() && idle {
		heartbeat = idleHeartbeatTimeout
	} else if v.IsLeader() {
		heartbeat = ElectionTimeout
	}
	old := v.internals.config.Load().(raft.Config)
	conf := old
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = heartbeat, v.level.election, v.level.silence
	v.internals.config.Store(conf)
	v.transport.lease.Store(int64(v.level.silence))
	switch {
	case heartbeat < old.HeartbeatTimeout: // Cut short the waits that began with the longer timeout.
		v.internals.checkLeaderContact()
		v.raft.VerifyLeader() // makes a leader send heartbeats; the result is not needed
	// By itself, raft notices a silent leader only after up to three times the timeout. The random delay avoids split votes.
	case v.level == overloadedTimeouts && v.raft.State() == raft.Follower && v.sinceLeaderContact(time.Now()) > heartbeat:
		time.AfterFunc(rand.N(ElectionTimeout), v.internals.checkLeaderContact)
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

// checkLeaderContact makes a follower check now whether its leader has been silent for too long.
func (in *raftInternals) checkLeaderContact() { wait.Notify(*in.followerNotify) }
