package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"weir/node/api"
	"weir/node/dead"
	"weir/stream"
)

// picky is a handler that gives up every seventh record as long as it is ill.
func picky(ill *atomic.Bool) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		var v struct{ ID int }
		if err := json.Unmarshal(r.Body, &v); err != nil || ill.Load() && v.ID%7 == 0 {
			return stream.Poison(fmt.Errorf("no sevens, as %s", r.Body))
		}
		return e.Emit(ctx, stream.Out{Body: r.Body, Header: r.Header})
	})
}

func letterKeeping(c *Config) { c.DeadLetters = true }

// gather returns a function for an operation that tells, and what that operation told.
func gather[Out any]() (tell func(...Out) error, told *[]Out) {
	told = new([]Out)
	return func(some ...Out) error { *told = append(*told, some...); return nil }, told
}

// replay replays letters by a node, and returns what it told.
func replay(t *testing.T, n *Node, p api.Pick) ([]api.Replayed, error) {
	t.Helper()
	tell, told := gather[api.Replayed]()
	err := n.letters.Replay(t.Context(), p, tell)
	return *told, err
}

// A record that a role cannot handle becomes a letter on the node that has a data dir, the others go
// on, and the run finishes. Whoever is asked finds it, replays it when the role is well, and it
// arrives once.
func TestDeadLetters(t *testing.T) {
	inCluster(t, "a -> work -> b", func(t *testing.T, c *cluster) {
		const records = 100
		got := &collect{bodies: make(map[string]int)}
		ill := new(atomic.Bool)
		ill.Store(true)
		a, _ := c.add(Role{Name: "a", Tap: numbered{records}}, letterKeeping)
		c.add(Role{Name: "work", Handler: picky(ill)}, letterKeeping)
		c.add(Role{Name: "b", Sink: got}, letterKeeping, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		c.until("the run is finished", finished)

		list, err := a.letters.List(t.Context(), api.Pick{Name: "p/work"})
		if err != nil || len(list.Letters) != 15 || list.More != 0 || list.Silent != nil {
			t.Fatalf("%d letters, %d more, silent %v, %v", len(list.Letters), list.More, list.Silent, err)
		}
		if len(got.copy()) != records-15 {
			t.Errorf("%d records arrived, want %d", len(got.copy()), records-15)
		}
		first := list.Letters[0]
		shown, err := a.letters.Show(t.Context(), api.Pick{IDs: []string{first.ID[:12]}})
		if err != nil || !strings.Contains(string(shown.Body), `"id":`) || !strings.HasPrefix(shown.Reason, "no sevens") || shown.Attempts != 1 || shown.From != "a" {
			t.Errorf("shown %+v, %v", shown, err)
		}
		for _, tt := range []struct {
			ids  []string
			exit int
			text string
		}{
			{[]string{"xyz"}, 2, "cannot begin the id"},
			{[]string{"0123456789abcdef"}, 2, "there is no dead letter"},
			{nil, 2, "name 1 to"},
		} {
			_, err := a.letters.Show(t.Context(), api.Pick{IDs: tt.ids})
			if e, ok := errors.AsType[*api.Error](err); !ok || e.Exit != tt.exit || !strings.Contains(e.Text, tt.text) {
				t.Errorf("show %v: %v", tt.ids, err)
			}
		}
		if _, err := a.letters.List(t.Context(), api.Pick{Name: "p/wrok"}); err == nil || !strings.Contains(err.Error(), "did you mean p/work?") {
			t.Errorf("list of no role: %v", err)
		}

		// Replayed while the role is ill it is another letter.
		far, err := replay(t, a, api.Pick{IDs: []string{first.ID}})
		if last := far[len(far)-1]; err != nil || last.Letters != 1 || last.Again != 1 || last.Of != 1 {
			t.Errorf("replayed ill: %+v, %v", last, err)
		}
		if _, err := a.letters.Show(t.Context(), api.Pick{IDs: []string{first.ID}}); err == nil {
			t.Error("the letter that was replayed is still there")
		}
		list, _ = a.letters.List(t.Context(), api.Pick{})
		again := slices.IndexFunc(list.Letters, func(l dead.Letter) bool { return l.Header["weir-dead-id"] == first.ID })
		if len(list.Letters) != 15 || again < 0 {
			t.Errorf("%d letters after it failed again, its own %d", len(list.Letters), again)
		}
		if d, err := a.letters.Drop(t.Context(), api.Pick{IDs: []string{list.Letters[again].ID}}); d.Letters != 1 || err != nil {
			t.Errorf("dropped %+v, %v", d, err)
		}
		ill.Store(false)
		far, err = replay(t, a, api.Pick{Name: "p"})
		if last := far[len(far)-1]; err != nil || last.Letters != 14 || last.Again != 0 || last.Of != 14 {
			t.Errorf("replayed: %+v, %v", last, err)
		}
		if len(got.copy()) != records-1 {
			t.Errorf("%d records arrived, want all but the dropped of %d", len(got.copy()), records)
		}
		if list, err = a.letters.List(t.Context(), api.Pick{}); len(list.Letters) != 0 || err != nil {
			t.Errorf("%d letters are left, %v", len(list.Letters), err)
		}
	})
}

// Where no node has a data dir a letter waits, and status says so; it is kept as soon as one has.
func TestDeadLettersWait(t *testing.T) {
	inCluster(t, "a -> work -> b", func(t *testing.T, c *cluster) {
		ill := new(atomic.Bool)
		ill.Store(true)
		got := newCollect()
		a, _ := c.add(Role{Name: "a", Tap: numbered{7}}, letterKeeping)
		c.add(Role{Name: "work", Handler: picky(ill)}, letterKeeping)
		c.add(Role{Name: "b", Sink: got}, letterKeeping)
		st := c.until("a letter waits", func(st api.Status) bool {
			return len(st.Pipelines) == 1 && strings.Contains(st.Pipelines[0].Reason, "dead letters wait: no node has a data dir")
		})
		if p := st.Pipelines[0]; p.State != "waiting" {
			t.Errorf("the pipeline is %s", p.State)
		}
		c.until("the others arrive", func(api.Status) bool { return len(got.copy()) == 6 })
		keeper, stop := c.add(Role{Name: "idle", Handler: picky(ill)}, letterKeeping, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		st = c.until("the run is finished", finished)
		if diff := cmp.Diff([]api.DeadLetters{{Role: "work", Letters: 1}}, st.Pipelines[0].Dead); diff != "" {
			t.Error(diff)
		}
		list, err := a.letters.List(t.Context(), api.Pick{})
		if err != nil || len(list.Letters) != 1 || list.Letters[0].Keeper != string(keeper.ID()) {
			t.Errorf("kept: %+v, %v", list, err)
		}
		stop() // the only one that keeps letters
		if _, err := a.letters.Show(t.Context(), api.Pick{IDs: []string{list.Letters[0].ID}}); err == nil {
			t.Error("a letter was shown whose keeper has left")
		}
	})
}

// slow is a handler that takes no record before it may.
type slow struct {
	asked *atomic.Bool
	may   chan struct{}
}

func (h slow) Handle(ctx context.Context, b *stream.Batch) error {
	h.asked.Store(true)
	select {
	case <-h.may:
	case <-ctx.Done():
		return ctx.Err()
	}
	for i, r := range b.Records {
		if err := b.To(i).Emit(ctx, stream.Out{Body: r.Body}); err != nil {
			return err
		}
	}
	return nil
}

// What is being replayed is not dropped and not replayed by another; who stops waiting leaves the
// letter where it was.
func TestReplayIsAlone(t *testing.T) {
	inCluster(t, "a -> work -> b", func(t *testing.T, c *cluster) {
		h := slow{new(atomic.Bool), make(chan struct{})}
		got := newCollect()
		n, _ := c.add(Role{Name: "work", Handler: h}, letterKeeping, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		c.add(Role{Name: "b", Sink: got})
		c.add(Role{Name: "a", Tap: numbered{0}})
		c.until("all run", finished)
		id, err := n.letters.Store.Put(dead.Letter{Pipeline: "p", Role: "work", Record: "r"}, dead.Content{Body: []byte("x")})
		if err != nil {
			t.Fatal(err)
		}
		ctx, giveUp := context.WithCancel(t.Context())
		replayed := make(chan error)
		go func() { // ended by giveUp
			replayed <- n.letters.Replay(ctx, api.Pick{IDs: []string{id}}, func(...api.Replayed) error { return nil })
		}()
		c.until("the record is under way", func(api.Status) bool { return h.asked.Load() })
		if d, err := n.letters.Drop(t.Context(), api.Pick{IDs: []string{id}}); d.Letters != 0 || d.Busy != 1 || err != nil {
			t.Errorf("dropped while it is replayed: %+v, %v", d, err)
		}
		far, err := replay(t, n, api.Pick{IDs: []string{id}})
		if last := far[len(far)-1]; last.Letters != 0 || last.Of != 1 || len(last.Notes) != 1 || err != nil {
			t.Errorf("replayed twice at once: %+v, %v", last, err)
		}
		giveUp()
		<-replayed
		if list, _ := n.letters.List(t.Context(), api.Pick{}); len(list.Letters) != 1 {
			t.Errorf("%d letters after a replay that was given up", len(list.Letters))
		}
		close(h.may)
		c.until("it is replayed", func(api.Status) bool {
			_, _ = replay(t, n, api.Pick{IDs: []string{id}}) // refused until the first one has let go
			list, err := n.letters.List(t.Context(), api.Pick{})
			return err == nil && len(list.Letters) == 0
		})
		if got.copy()["x"] == 0 {
			t.Error("the letter has gone, and its record did not arrive")
		}
	})
}
