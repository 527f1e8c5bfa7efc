package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"weir/internal/state/store"
)

// fillStore commits enough data that a full copy takes more than three chunks.
func (c *testCluster) fillStore(o *Owner) {
	for i := range 32 {
		check(o.Commit(c.ctx, batchOf(fmt.Sprint(i), strings.Repeat("x", copyChunkBytes/10))))
	}
}

func (c *testCluster) haveSameContent(a, b string) bool {
	return maps.Equal(must(readAll(c.nodes[a].cfg.Local)), must(readAll(c.nodes[b].cfg.Local)))
}

func TestFirstCommitHasTwoCopies(t *testing.T) {
	var c testCluster
	c.run(t, 0, func() {
		check(c.awaitOwner("a").Commit(c.ctx, batchOf("k", "v")))
		if c.currentGroup().Backup.Node != "b" || !c.haveSameContent("a", "b") {
			t.Errorf("b has no copy: %+v", c.currentGroup())
		}
	})
}

func TestCopyDuringCommits(t *testing.T) {
	var c testCluster
	c.run(t, 0, func() {
		o := c.awaitOwner("a")
		c.fillStore(o)
		c.changeGroup(func(g *Group) { g.Candidate = "c" })
		n := 0
		c.waitUntil("c is the backup", func() bool {
			n++
			b := batchOf(fmt.Sprint("!", n), "before all pieces")
			b.Set(fmt.Append(nil, "z", n), []byte("in the last piece"))
			b.DeleteRange(fmt.Append(nil, n), fmt.Append(nil, n, "!"))
			check(o.Commit(c.ctx, b))
			return c.currentGroup().Backup.Node == "c"
		})
		if !c.haveSameContent("a", "c") {
			t.Error("the copy differs")
		}
	})
}

// TestSwapNeedsNoCopy swaps owner and backup while only the old owner has the latest commit.
func TestSwapNeedsNoCopy(t *testing.T) {
	var c testCluster
	c.run(t, 0, func() {
		old := c.awaitOwner("a")
		c.fillStore(old)
		c.withLock(func() {
			c.partitioned["a"] = true
			c.sentBytes = 0
		})
		time.AfterFunc(time.Second, func() { c.changeGroup(swapOwnerAndBackup) })
		commit := old.Commit(c.ctx, batchOf("k", "v"))
		if _, _, get := old.Get([]byte("k")); !errors.Is(commit, ErrOwnershipLost) || !errors.Is(get, ErrOwnershipLost) {
			t.Errorf("the old owner: %v, %v", commit, get)
		}
		c.withLock(func() { clear(c.partitioned) })
		c.awaitOwner("b")
		c.withLock(func() {
			if c.sentBytes > 10_000 || !c.haveSameContent("a", "b") {
				t.Errorf("after %d bytes, equal: %v", c.sentBytes, c.haveSameContent("a", "b"))
			}
		})
	})
}

func TestUnreachableBackupIsDropped(t *testing.T) {
	var c testCluster
	c.run(t, 0, func() {
		o := c.awaitOwner("a")
		check(o.Commit(c.ctx, batchOf("k", "1")))
		time.Sleep(2 * followerTimeout) // Virtual time. An idle backup must not be dropped.
		c.withLock(func() { c.partitioned["b"] = true })
		start := time.Now()
		check(o.Commit(c.ctx, batchOf("k", "2")))
		if took := time.Since(start); took < followerTimeout || c.currentGroup().Backup.Node != "" {
			t.Errorf("after %v: %+v", took, c.currentGroup())
		}
	})
}

func TestAbandonedCommitDeposesTheOwner(t *testing.T) {
	var c testCluster
	c.run(t, 0, func() {
		o := c.awaitOwner("a")
		check(o.Commit(c.ctx, batchOf("k", "1")))
		c.withLock(func() { c.partitioned["a"] = true })
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		if err := o.Commit(ctx, batchOf("k", "2")); err == nil {
			t.Error("it has committed alone")
		}
		c.withLock(func() { clear(c.partitioned) })
		if c.awaitOwner("a") == o || !c.haveSameContent("a", "b") {
			t.Error("the owner continues without its backup's agreement")
		}
	})
}

// TestOutdatedOwnerStepsDown restores an owner from an old copy of its disk.
func TestOutdatedOwnerStepsDown(t *testing.T) {
	var c testCluster
	c.run(t, 0, func() {
		check(c.awaitOwner("a").Commit(c.ctx, batchOf("k", "1")))
		old := c.crashNode("a")
		c.startNode("a", c.crashNode("a"))
		check(c.awaitOwner("a").Commit(c.ctx, batchOf("k", "2")))
		check(c.awaitOwner("a").Commit(c.ctx, batchOf("k", "3")))
		c.crashNode("a")
		c.startNode("a", old)
		if value, _, err := c.awaitOwner("b").Get([]byte("k")); string(value) != "3" {
			t.Errorf("got %q, %v", value, err)
		}
	})
}

// An owner under a recovered Raft log connects to a node that still follows the old log. That node can never be the
// owner under the old log again.
func TestOwnerWithEpochOfAnotherLogStepsDown(t *testing.T) {
	var c testCluster
	c.run(t, 0, func() {
		check(c.awaitOwner("a").Commit(c.ctx, batchOf("k", "1")))
		must(c.nodes["a"].acceptOwner(c.ctx, &followerSession{cancel: func() {}}, frame{frameHeader: frameHeader{Type: frameHello, Number: 1 << 32}}))
		c.waitUntil("the backup takes over", func() bool { return c.currentGroup().Owner.Node == "b" })
	})
}

// TestEpochSurvivesRestart sends hellos to a restarted replica that has not yet seen the Raft log.
func TestEpochSurvivesRestart(t *testing.T) {
	local := store.OpenInMemory()
	defer local.Close()
	sendHello := func(epoch uint64) error {
		r := New(Config{Node: "b", Local: local})
		_, err := r.acceptOwner(t.Context(), new(followerSession), frame{frameHeader: frameHeader{Type: frameHello, Number: epoch}})
		return err
	}
	check(sendHello(5))
	if err := sendHello(4); !errors.Is(err, errStaleEpoch) {
		t.Errorf("an older owner: %v", err)
	}
	check(sendHello(5))
}

func FuzzFrame(f *testing.F) {
	var seed bytes.Buffer
	check(frame{frameHeader{Type: frameCommit}, batchOf("k", "v")}.writeTo(&seed))
	f.Add(seed.Bytes())
	f.Add(bytes.Repeat([]byte{0x3f}, 50))
	f.Fuzz(func(t *testing.T, data []byte) {
		read, err := readFrame(bytes.NewReader(data))
		if err != nil {
			return
		}
		var again bytes.Buffer
		check(read.writeTo(&again))
		if !bytes.HasPrefix(data, again.Bytes()) {
			t.Errorf("%x is written as %x", data, again.Bytes())
		}
	})
}
