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

// fill commits more than three pieces.
func (w *world) fill(o *Owner) {
	for i := range 32 {
		check(o.Commit(w.ctx, set(fmt.Sprint(i), strings.Repeat("x", pieceBytes/10))))
	}
}

func (w *world) same(a, b string) bool {
	return maps.Equal(must(content(w.nodes[a].cfg.Local)), must(content(w.nodes[b].cfg.Local)))
}

func TestFirstCommitHasTwoCopies(t *testing.T) {
	var w world
	w.run(t, 0, func() {
		check(w.own("a").Commit(w.ctx, set("k", "v")))
		if w.group().Backup.Node != "b" || !w.same("a", "b") {
			t.Errorf("b has no copy: %+v", w.group())
		}
	})
}

func TestCopyDuringCommits(t *testing.T) {
	var w world
	w.run(t, 0, func() {
		o := w.own("a")
		w.fill(o)
		w.regroup(func(g *Group) { g.Candidate = "c" })
		n := 0
		w.until("c is the backup", func() bool {
			n++
			b := set(fmt.Sprint("!", n), "before all pieces")
			b.Set(fmt.Append(nil, "z", n), []byte("in the last piece"))
			b.DeleteRange(fmt.Append(nil, n), fmt.Append(nil, n, "!"))
			check(o.Commit(w.ctx, b))
			return w.group().Backup.Node == "c"
		})
		if !w.same("a", "c") {
			t.Error("the copy differs")
		}
	})
}

// TestSwapNeedsNoCopy swaps while only the old owner has the latest commit.
func TestSwapNeedsNoCopy(t *testing.T) {
	var w world
	w.run(t, 0, func() {
		old := w.own("a")
		w.fill(old)
		w.locked(func() {
			w.cut["a"] = true
			w.sent = 0
		})
		time.AfterFunc(time.Second, func() { w.regroup(swap) })
		commit := old.Commit(w.ctx, set("k", "v"))
		if _, _, get := old.Get([]byte("k")); !errors.Is(commit, ErrDeposed) || !errors.Is(get, ErrDeposed) {
			t.Errorf("the old owner: %v, %v", commit, get)
		}
		w.locked(func() { clear(w.cut) })
		w.own("b")
		w.locked(func() {
			if w.sent > 10_000 || !w.same("a", "b") {
				t.Errorf("after %d bytes, equal: %v", w.sent, w.same("a", "b"))
			}
		})
	})
}

func TestUnreachableBackupIsDropped(t *testing.T) {
	var w world
	w.run(t, 0, func() {
		o := w.own("a")
		check(o.Commit(w.ctx, set("k", "1")))
		time.Sleep(2 * patience) // virtual: an idle backup stays
		w.locked(func() { w.cut["b"] = true })
		began := time.Now()
		check(o.Commit(w.ctx, set("k", "2")))
		if took := time.Since(began); took < patience || w.group().Backup.Node != "" {
			t.Errorf("after %v: %+v", took, w.group())
		}
	})
}

func TestAbandonedCommitEndsTheOwner(t *testing.T) {
	var w world
	w.run(t, 0, func() {
		o := w.own("a")
		check(o.Commit(w.ctx, set("k", "1")))
		w.locked(func() { w.cut["a"] = true })
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if err := o.Commit(ctx, set("k", "2")); err == nil {
			t.Error("it has committed alone")
		}
		w.locked(func() { clear(w.cut) })
		if w.own("a") == o || !w.same("a", "b") {
			t.Error("the owner continues without its backup's agreement")
		}
	})
}

// TestOutdatedOwnerYields restores an owner from an old copy of its disk.
func TestOutdatedOwnerYields(t *testing.T) {
	var w world
	w.run(t, 0, func() {
		check(w.own("a").Commit(w.ctx, set("k", "1")))
		old := w.kill("a")
		w.start("a", w.kill("a"))
		check(w.own("a").Commit(w.ctx, set("k", "2")))
		check(w.own("a").Commit(w.ctx, set("k", "3")))
		w.kill("a")
		w.start("a", old)
		if value, _, err := w.own("b").Get([]byte("k")); string(value) != "3" {
			t.Errorf("got %q, %v", value, err)
		}
	})
}

// The owner of a recovered log greets a node that still follows the old one. That node can never lead again under the old log.
func TestOwnerWithTheEpochOfAnotherLogYields(t *testing.T) {
	var w world
	w.run(t, 0, func() {
		check(w.own("a").Commit(w.ctx, set("k", "1")))
		must(w.nodes["a"].welcome(w.ctx, &session{end: func() {}}, frame{head: head{Type: frameHello, Number: 1 << 32}}))
		w.until("the backup takes over", func() bool { return w.group().Owner.Node == "b" })
	})
}

// TestEpochOutlastsARestart greets a replica that has not yet heard from the log.
func TestEpochOutlastsARestart(t *testing.T) {
	local := store.OpenInMemory()
	defer local.Close()
	greet := func(epoch uint64) error {
		r := New(Config{Node: "b", Local: local})
		_, err := r.welcome(t.Context(), new(session), frame{head: head{Type: frameHello, Number: epoch}})
		return err
	}
	check(greet(5))
	if err := greet(4); !errors.Is(err, errStale) {
		t.Errorf("an older owner: %v", err)
	}
	check(greet(5))
}

func FuzzFrame(f *testing.F) {
	var seed bytes.Buffer
	check(frame{head{Type: frameCommit}, set("k", "v")}.write(&seed))
	f.Add(seed.Bytes())
	f.Add(bytes.Repeat([]byte{0x3f}, 50))
	f.Fuzz(func(t *testing.T, data []byte) {
		read, err := readFrame(bytes.NewReader(data))
		if err != nil {
			return
		}
		var again bytes.Buffer
		check(read.write(&again))
		if !bytes.HasPrefix(data, again.Bytes()) {
			t.Errorf("%x is written as %x", data, again.Bytes())
		}
	})
}
