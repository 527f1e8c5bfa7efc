package runner

import (
	"context"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state/store"
	"weir/node/api"
)

// A node whose disk is full or hung cannot host shards, the movable units of a role's state. It withdraws its offer to
// host them, so the leader moves its shards away as it does for a drain. The node renews the offer when the disk works
// again.

// watchDisk keeps diskUnhealthy up to date until ctx is done. The flag stays set for longer each time, because a disk
// that is almost full may fill up again with each new replica. The backoff is the one that an ejected node uses.
func (rn *Runner) watchDisk(ctx context.Context) {
	var backoff ejectionBackoff
	// Stores hosts this node's shards. Its Waits method reports that writes are stalled on a full or hung disk.
	isHealthy := func() bool { return !rn.Stores.Waits() }
	for wait.Until(ctx, rn.Stores.Changed, rn.Stores.Waits) == nil {
		backoff.extend(time.Now())
		rn.Log.Warn("the disk takes no state: other nodes take over where they have a copy", "cause", rn.Stores.Trouble())
		rn.diskUnhealthy.Store(true)
		wait.Notify(rn.offersChanged) // Wake the goroutine that tells the leader whether this node can host shards.
		if wait.Sleep(ctx, time.Until(backoff.retryAt)) != nil || wait.Until(ctx, rn.Stores.Changed, isHealthy) != nil {
			return
		}
		rn.Log.Info("the disk takes state again")
		rn.diskUnhealthy.Store(false)
		wait.Notify(rn.offersChanged)
	}
}

// diskProblem describes why this node cannot store state or cached responses. It returns the zero value if it can.
func (rn *Runner) diskProblem() api.SickDisk {
	var problem store.DiskStatus
	if rn.Stores != nil {
		problem = rn.Stores.Trouble() // the disk's status; "" if it is healthy
	}
	if problem == "" && rn.Answers != nil { // Answers is the response cache.
		problem = rn.Answers.Trouble()
	}
	disk := api.SickDisk{Node: string(rn.Self.ID), Cause: string(problem)}
	switch problem {
	case store.DiskFull:
		disk.Text = fmt.Sprintf("the disk of node %s is full", disk.Node)
	case store.DiskHung:
		disk.Text = fmt.Sprintf("the disk of node %s hangs", disk.Node)
	case store.DiskFailed:
		disk.Text = fmt.Sprintf("the disk of node %s has failed: %v", disk.Node, rn.Stores.Broken())
	default:
		return api.SickDisk{}
	}
	return disk
}
