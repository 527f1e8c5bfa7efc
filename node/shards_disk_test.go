package node

import (
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/responsecache"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// failingDisk simulates the disk that holds a node's shards. Its writes fail with errno while that is not 0.
type failingDisk struct{ errno atomic.Uintptr }

func (d *failingDisk) set(errno syscall.Errno) { d.errno.Store(uintptr(errno)) }

func (d *failingDisk) write() error {
	errno := d.errno.Load()
	if errno == 0 {
		return nil
	}
	return syscall.Errno(errno)
}

// injectDisk returns the failingDisk that the node will use when it starts.
func (c *shardCluster) injectDisk(id topology.NodeID) *failingDisk {
	d := new(failingDisk)
	if c.hooks == nil {
		c.hooks = make(map[topology.NodeID]*Hooks)
	}
	c.hooks[id] = &Hooks{
		Hooks:     datapath.Hooks{Watch: func(datapath.Event) {}, Reached: func(string) {}},
		NoSync:    true,
		Elected:   func(uint64) {},
		State:     func(StateSeen) {},
		Layout:    func(uint64, []topology.Link) {},
		Letter:    func(stream.Letter) {},
		StateDisk: d.write,
	}
	return d
}

// waitUnhealthyDisks waits until the status lists exactly the given unhealthy disks, each written as "node cause".
func (c *shardCluster) waitUnhealthyDisks(want ...string) {
	c.t.Helper()
	c.waitFor("the sick disks are "+strings.Join(want, ", "), func(st api.Status) bool {
		return slices.EqualFunc(st.SickDisks, want, func(d api.SickDisk, text string) bool { return d.Node+" "+d.Cause == text })
	})
}

func TestShardsLeaveUnhealthyDiskAndReturn(t *testing.T) {
	tier.Slow(t)
	for cause, errno := range map[string]syscall.Errno{"full": syscall.ENOSPC, "hung": syscall.EAGAIN} {
		withShardCluster(t, func(c *shardCluster) {
			disks := map[topology.NodeID]*failingDisk{"a": c.injectDisk("a"), "b": c.injectDisk("b")}
			c.start("a", "b")
			c.waitSettled("a", "b")
			disks["b"].set(errno)
			c.waitUnhealthyDisks("b " + cause)
			found := time.Now()
			c.waitSettled("a")
			if took := time.Since(found); took > 4*time.Second {
				t.Errorf("records flow %v after the disk is found %s", took, cause)
			}
			disks["b"].set(0)
			c.waitUnhealthyDisks()
			c.waitSettled("a", "b")
			disks["a"].set(syscall.ENOSPC)
			c.waitSettled("b")
			c.stops["a"](ErrKilled)
			c.finishAndCheck()
		})
	}
}

func TestStateWaitsWithoutAHealthyCopy(t *testing.T) {
	tier.Slow(t)
	withShardCluster(t, func(c *shardCluster) {
		a, b := c.injectDisk("a"), c.injectDisk("b")
		c.start("a", "b")
		c.waitSettled("a", "b")
		a.set(syscall.ENOSPC)
		b.set(syscall.ENOSPC)
		c.waitUnhealthyDisks("a full", "b full")
		c.waitFor("the reason names the disk", func(st api.Status) bool {
			return st.Pipelines[0].State == "waiting" && strings.Contains(st.Pipelines[0].Reason, "which is full")
		})
		a.set(0)
		b.set(0)
		c.waitSettled("a", "b")
		c.finishAndCheck()
	})
}

func TestDiskIsFullBeforeTheFirstStore(t *testing.T) {
	tier.Slow(t)
	withShardCluster(t, func(c *shardCluster) {
		a := c.injectDisk("a")
		a.set(syscall.ENOSPC)
		c.start("a")
		c.waitUnhealthyDisks("a full")
		c.start("b")
		c.waitSettled("b")
		a.set(0)
		c.waitSettled("a", "b")
		c.finishAndCheck()
	})
}

func TestResponseCacheMovesOffFullDisk(t *testing.T) {
	tier.Slow(t)
	withShardCluster(t, func(c *shardCluster) {
		disks := map[topology.NodeID]*failingDisk{"a": c.injectDisk("a"), "b": c.injectDisk("b")}
		c.start("a", "b")
		c.waitSettled("a", "b")
		voter := c.nodes[0]
		c.must(voter.consensus.Propose(c.ctx, state.CreateResponseCache()))
		c.must(voter.consensus.Propose(c.ctx, state.Offer(state.ResponseCacheName, state.ResponseCacheName, voter.self, true)))
		voter.runner.StopReading() // The voter then keeps declining replicas, so the cache is on the other two nodes.
		var sh state.Shard
		hasBackup := func(api.Status) bool {
			sh = voter.consensus.State().ResponseCache.Shards[0]
			return disks[sh.Owner.Node] != nil && disks[sh.Backup.Node] != nil
		}
		c.waitFor("the answers have a copy", hasBackup)
		memory := c.nodes[1].responseCache.OpenCache("p", "ask", responsecache.Decider{Digest: [16]byte{}}, 0)
		store := func(key byte) {
			_, err := memory.Store(c.ctx, responsecache.Key{key}, []byte{key})
			c.must(err)
		}
		store(1)
		owner := sh.Owner.Node
		disks[owner].set(syscall.ENOSPC)
		defer time.AfterFunc(time.Minute, func() { disks[owner].set(0) }).Stop()
		store(2)
		c.waitUnhealthyDisks(string(owner) + " full")
		disks[owner].set(0)
		c.waitFor("they have a copy again", hasBackup)
		c.stops[sh.Owner.Node](ErrKilled)
		for key := range byte(2) {
			_, found, err := memory.Recall(c.ctx, responsecache.Key{key + 1})
			if !found || err != nil {
				t.Errorf("answer %d: found %v, %v", key+1, found, err)
			}
		}
	})
}
