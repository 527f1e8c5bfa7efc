package runner

import (
	"context"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state/store"
	"weir/node/api"
)

// A node whose disk is full or hangs offers itself as one that leaves, so the leader moves its shards as for a drain. It takes the offer
// back when the disk works again.

// watchDisk keeps diskRests up to date until ctx is done. The pauses grow, since a disk that is almost full may fill with each new copy.
func (rn *Runner) watchDisk(ctx context.Context) {
	var rest probation
	works := func() bool { return !rn.Stores.Waits() }
	for wait.Until(ctx, rn.Stores.Changed, rn.Stores.Waits) == nil {
		rest.extend(time.Now())
		rn.Log.Warn("the disk takes no state: other nodes take over where they have a copy", "cause", rn.Stores.Trouble())
		rn.diskRests.Store(true)
		wait.Notify(rn.offerDue)
		if wait.Sleep(ctx, time.Until(rest.until)) != nil || wait.Until(ctx, rn.Stores.Changed, works) != nil {
			return
		}
		rn.Log.Info("the disk takes state again")
		rn.diskRests.Store(false)
		wait.Notify(rn.offerDue)
	}
}

// sickDisk says why this node can store no state or no answers. It is zero if the node can.
func (rn *Runner) sickDisk() api.SickDisk {
	var trouble store.Trouble
	if rn.Stores != nil {
		trouble = rn.Stores.Trouble()
	}
	if trouble == "" && rn.Answers != nil {
		trouble = rn.Answers.Trouble()
	}
	disk := api.SickDisk{Node: string(rn.Self.ID), Cause: string(trouble)}
	switch trouble {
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
