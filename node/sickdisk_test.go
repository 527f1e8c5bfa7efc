package node

import (
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"weir/consensus"
	"weir/internal/responsecache"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// failingDisk is the disk of a node's shards. Its writes fail with an errno while that is not 0.
type failingDisk struct{ errno atomic.Uintptr }

func (d *failingDisk) set(errno syscall.Errno) { d.errno.Store(uintptr(errno)) }

func (d *failingDisk) write() error {
	errno := d.errno.Load()
	if errno == 0 {
		return nil
	}
	return syscall.Errno(errno)
}

// diskOf returns the disk that a node will start with.
func (c *sharded) diskOf(id topology.NodeID) *failingDisk {
	d := new(failingDisk)
	if c.hooks == nil {
		c.hooks = make(map[topology.NodeID]*Hooks)
	}
	c.hooks[id] = &Hooks{
		Hooks:     stream.Hooks{Watch: func(stream.Event) {}, Reached: func(string) {}},
		NoSync:    true,
		Elected:   func(uint64) {},
		State:     func(StateSeen) {},
		Layout:    func(uint64, []topology.Link) {},
		Letter:    func(stream.Letter) {},
		StateDisk: d.write,
	}
	return d
}

// untilSick waits until the status names exactly these disks, each as "node cause".
func (c *sharded) untilSick(want ...string) {
	c.t.Helper()
	c.until("the sick disks are "+strings.Join(want, ", "), func(st api.Status) bool {
		return slices.EqualFunc(st.SickDisks, want, func(d api.SickDisk, text string) bool { return d.Node+" "+d.Cause == text })
	})
}

func TestSickOwnerHandsOverAndReturns(t *testing.T) {
	tier.Slow(t)
	for cause, errno := range map[string]syscall.Errno{"full": syscall.ENOSPC, "hung": syscall.EAGAIN} {
		inSharded(t, func(c *sharded) {
			disks := map[topology.NodeID]*failingDisk{"a": c.diskOf("a"), "b": c.diskOf("b")}
			c.start("a", "b")
			c.settled("a", "b")
			disks["b"].set(errno)
			c.untilSick("b " + cause)
			found := time.Now()
			c.settled("a")
			if took := time.Since(found); took > 4*time.Second {
				t.Errorf("records flow %v after the disk is found %s", took, cause)
			}
			disks["b"].set(0)
			c.untilSick()
			c.settled("a", "b")
			disks["a"].set(syscall.ENOSPC)
			c.settled("b")
			c.stops["a"](ErrKilled)
			c.finish()
		})
	}
}

func TestStateWaitsWithoutAHealthyCopy(t *testing.T) {
	tier.Slow(t)
	inSharded(t, func(c *sharded) {
		a, b := c.diskOf("a"), c.diskOf("b")
		c.start("a", "b")
		c.settled("a", "b")
		a.set(syscall.ENOSPC)
		b.set(syscall.ENOSPC)
		c.untilSick("a full", "b full")
		c.until("the reason names the disk", func(st api.Status) bool {
			return st.Pipelines[0].State == "waiting" && strings.Contains(st.Pipelines[0].Reason, "which is full")
		})
		a.set(0)
		b.set(0)
		c.settled("a", "b")
		c.finish()
	})
}

func TestDiskIsFullBeforeTheFirstStore(t *testing.T) {
	tier.Slow(t)
	inSharded(t, func(c *sharded) {
		a := c.diskOf("a")
		a.set(syscall.ENOSPC)
		c.start("a")
		c.untilSick("a full")
		c.start("b")
		c.settled("b")
		a.set(0)
		c.settled("a", "b")
		c.finish()
	})
}

func TestAnswersLeaveAFullDisk(t *testing.T) {
	tier.Slow(t)
	inSharded(t, func(c *sharded) {
		disks := map[topology.NodeID]*failingDisk{"a": c.diskOf("a"), "b": c.diskOf("b")}
		c.start("a", "b")
		c.settled("a", "b")
		voter := c.nodes[0]
		c.must(voter.consensus.Propose(c.ctx, consensus.KeepAnswers()))
		c.must(voter.consensus.Propose(c.ctx, consensus.Offer(consensus.AnswersName, consensus.AnswersName, voter.self, true)))
		voter.runner.StopReading() // So it keeps that offer, and the answers are on the other two.
		var sh consensus.Shard
		copied := func(api.Status) bool {
			sh = voter.consensus.State().Answers.Shards[0]
			return disks[sh.Owner.Node] != nil && disks[sh.Backup.Node] != nil
		}
		c.until("the answers have a copy", copied)
		memory := c.nodes[1].answers.Memory("p", "ask", [16]byte{}, 0)
		store := func(key byte) {
			_, err := memory.Store(c.ctx, responsecache.Key{key}, []byte{key})
			c.must(err)
		}
		store(1)
		sick := sh.Owner.Node
		disks[sick].set(syscall.ENOSPC)
		defer time.AfterFunc(time.Minute, func() { disks[sick].set(0) }).Stop()
		store(2)
		c.untilSick(string(sick) + " full")
		disks[sick].set(0)
		c.until("they have a copy again", copied)
		c.stops[sh.Owner.Node](ErrKilled)
		for key := range byte(2) {
			_, found, err := memory.Recall(c.ctx, responsecache.Key{key + 1})
			if !found || err != nil {
				t.Errorf("answer %d: found %v, %v", key+1, found, err)
			}
		}
	})
}
