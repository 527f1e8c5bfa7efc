package sim

import (
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"weir/internal/base/simdisk"
	"weir/internal/fault"
	"weir/node"
)

// dataDirFaults exposes the real files in the data directory of one incarnation to the faults of its simulated disk.
type dataDirFaults struct {
	mount *fault.Mount
	dir   string
	// isRunning is set once the node has opened its directory. The syncs until then are not delayed: the node sends and
	// receives nothing yet, so that would be the same as a later start.
	isRunning atomic.Bool
	logHung   atomic.Bool // a "lag" step has made a write to the Raft log time out
}

// attach sets the hooks that intercept a node's writes. The caller must call detach when the node has exited.
func (d *dataDirFaults) attach(hooks *node.Hooks) (detach func()) {
	if d.dir == "" {
		return func() {}
	}
	hooks.NoSync = false
	hooks.Commit = d.commitLog
	hooks.Log.DiskTest = d.mount.AwaitLogWrite
	hooks.StateDisk = d.mount.StateDisk // fails writes to the shard store while the disk is full or hung
	return simdisk.Mount(d.dir, d.awaitSync)
}

// commitLog delays a write of entries, terms, votes or the State, and lets a power cut tear it.
func (d *dataDirFaults) commitLog(path string, write func() error) error {
	defer d.watchLog(hungLogTimeout).Stop()
	return d.mount.Commit(path, write)
}

// awaitSync replaces each sync outside the transactions of the Raft log.
func (d *dataDirFaults) awaitSync(path string) {
	switch {
	case !d.isRunning.Load():
	case strings.HasPrefix(path, filepath.Join(d.dir, "log.")): // the State's large backlogs and read histories
		defer d.watchLog(hungLogTimeout / 2).Stop() // A write has two syncs.
		d.mount.AwaitLogSync()
	default:
		d.mount.AwaitSync()
	}
}

func (d *dataDirFaults) watchLog(timeout time.Duration) *time.Timer {
	return time.AfterFunc(timeout, func() { d.logHung.Store(true) })
}
