package consensus

import (
	"reflect"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// A leader steps down if a majority has not responded within its lease. On an overloaded machine, the lease must grow
// with the followers' timeouts, or every stall would start a new term. The lease affects only liveness, because nothing
// is committed without a majority.
//
// hashicorp/raft has no API to change the lease. A long lease from the start is no alternative, because the library
// requires the followers' timeout to be at least as long, which would delay every failover. However, it loads the lease
// from an atomic.Value for each check, so this file stores a new value there.

// minLeaseSlack is the least by which an overload extends the lease. The next stall may be much longer than the last one,
// and a long lease does not delay the failover from a dead leader.
const minLeaseSlack = time.Second

// setLeaderLease changes the lease of r. It must not run concurrently with r.ReloadConfig. With a version of the library
// that keeps its configuration elsewhere, it does nothing, and TestSlackExtendsElectionTimeout fails.
func setLeaderLease(r *raft.Raft, lease time.Duration) {
	field := reflect.ValueOf(r).Elem().FieldByName("conf")
	if !field.IsValid() || field.Type() != reflect.TypeFor[atomic.Value]() {
		return
	}
	current := (*atomic.Value)(field.Addr().UnsafePointer())
	if conf, ok := current.Load().(raft.Config); ok {
		conf.LeaderLeaseTimeout = lease
		current.Store(conf)
	}
}

// extendLease sets the leader's lease to electionTimeout plus slack.
func (v *voter) extendLease(slack time.Duration) {
	if slack > 0 {
		slack = max(slack, minLeaseSlack)
	}
	if slack != v.leaseSlack {
		v.leaseSlack = slack
		setLeaderLease(v.raft, electionTimeout+slack)
	}
}

// reloadConfig calls raft's ReloadConfig, whose validation would reject an extended lease.
func (v *voter) reloadConfig(conf raft.ReloadableConfig) error {
	defer v.extendLease(v.leaseSlack)
	v.extendLease(0)
	return v.raft.ReloadConfig(conf)
}
