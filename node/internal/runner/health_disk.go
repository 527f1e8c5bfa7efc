package runner

import (
	"context"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state/store"
	"weir/node/api"
)

// The leader places shards, the movable units of a role's state, only on nodes that have offered to host them. A node
// whose disk is full or hung takes back its offer, so the leader moves its shards away as if the node were shutting
// down. The node renews the offer when the disk works again.

// watchDisk sets rn.diskUnhealthy while the disk is full or hung, until ctx is done. A disk that is almost full may
// recover when the shards leave, and fill up again when they return. The flag therefore stays set for a minimum time,
// which grows with each failure, by the same backoff that an ejected node uses.
func (rn *Runner) watchDisk(ctx context.Context) {
	var backoff ejectionBackoff
	// rn.Stores is the component that stores this node's shards. Its method Waits reports whether writes are stalled.
	isHealthy := func() bool { return !rn.Stores.Waits() }
	for wait.Until(ctx, rn.Stores.Changed, rn.Stores.Waits) == nil {
		backoff.extend(time.Now())
		rn.Log.Warn("the disk cannot store state: other nodes take over where they have a copy", "cause", rn.Stores.Trouble())
		rn.diskUnhealthy.Store(true)
		wait.Notify(rn.offersChanged) // Wake the goroutine that tells the leader whether this node can host shards.
		if wait.Sleep(ctx, time.Until(backoff.retryAt)) != nil || wait.Until(ctx, rn.Stores.Changed, isHealthy) != nil {
			return
		}
		rn.Log.Info("the disk can store state again")
		rn.diskUnhealthy.Store(false)
		wait.Notify(rn.offersChanged)
	}
}

// diskProblem returns the status entry for an unhealthy disk, which says why this node cannot store state or cached
// responses. It returns the zero value if the disk is healthy.
func (rn *Runner) diskProblem() api.SickDisk {
	problem := rn.Stores.Trouble() // the disk's status; "" if it is healthy
	if problem == "" {
		problem = rn.ResponseCache.Trouble()
	}
	disk := api.SickDisk{Node: string(rn.Self.ID), Cause: string(problem)}
	switch problem {
	case store.DiskFull:
		disk.Text = fmt.Sprintf("the disk of node %s is full", disk.Node)
	case store.DiskHung:
		disk.Text = fmt.Sprintf("the disk of node %s hangs", disk.Node)
	case store.DiskFailed: // Broken returns the disk's error.
		disk.Text = fmt.Sprintf("the disk of node %s has failed: %v", disk.Node, rn.Stores.Broken())
	default:
		return api.SickDisk{}
	}
	return disk
}
