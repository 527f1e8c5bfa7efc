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

	"weir/internal/dead"
	"weir/node/api"
	"weir/stream"
)

// rejectEverySeventh returns a handler that dead-letters every seventh record while failing is set.
func rejectEverySeventh(failing *atomic.Bool) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		var v struct{ ID int }
		if err := json.Unmarshal(r.Body, &v); err != nil || failing.Load() && v.ID%7 == 0 {
			return stream.Poison(fmt.Errorf("no sevens, as %s", r.Body))
		}
		return e.Emit(ctx, stream.Out{Body: r.Body, Header: r.Header})
	})
}

func enableDeadLetters(c *Config) { c.DeadLetters = true }

// collectReports returns a progress callback, and the slice in which it collects its arguments.
func collectReports[Out any]() (report func(...Out) error, got *[]Out) {
	got = new([]Out)
	return func(some ...Out) error { *got = append(*got, some...); return nil }, got
}

// replayDeadLetters replays dead letters through n, and returns the progress reports.
func replayDeadLetters(t *testing.T, n *Node, p api.Pick) ([]api.Replayed, error) {
	t.Helper()
	report, got := collectReports[api.Replayed]()
	err := n.deadLetters.Replay(t.Context(), p, report)
	return *got, err
}

// A record that a role cannot handle becomes a dead letter on the node that has a data directory. The other records
// continue, and the run finishes. Any node can find the dead letter and replay it once the role works again, and the
// record then arrives exactly once.
func TestDeadLetters(t *testing.T) {
	withCluster(t, "a -> work -> b", func(t *testing.T, c *testCluster) {
		const records = 100
		got := &countingSink{bodies: make(map[string]int)}
		failing := new(atomic.Bool)
		failing.Store(true)
		a, _ := c.addNode(Role{Name: "a", Tap: numberedTap{records}}, enableDeadLetters)
		c.addNode(Role{Name: "work", Handler: rejectEverySeventh(failing)}, enableDeadLetters)
		c.addNode(Role{Name: "b", Sink: got}, enableDeadLetters, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		c.waitFor("the run is finished", isFinished)

		list, err := a.deadLetters.List(t.Context(), api.Pick{Name: "p/work"})
		if err != nil || len(list.Letters) != 15 || list.More != 0 || list.Silent != nil {
			t.Fatalf("%d letters, %d more, silent %v, %v", len(list.Letters), list.More, list.Silent, err)
		}
		if len(got.snapshot()) != records-15 {
			t.Errorf("%d records arrived, want %d", len(got.snapshot()), records-15)
		}
		first := list.Letters[0]
		shown, err := a.deadLetters.Show(t.Context(), api.Pick{IDs: []string{first.ID[:12]}})
		if err != nil || !strings.Contains(string(shown.Body), `"id":`) || !strings.HasPrefix(shown.Reason, "no sevens") || shown.Attempts != 1 || shown.From != "a" {
			t.Errorf("shown %+v, %v", shown, err)
		}
		for _, tt := range []struct {
			ids  []string
			exit int
			text string
		}{
			{[]string{"xyz"}, 2, "is not a dead letter id"},
			{[]string{"0123456789abcdef"}, 2, "there is no dead letter"},
			{nil, 2, "name 1 to"},
		} {
			_, err := a.deadLetters.Show(t.Context(), api.Pick{IDs: tt.ids})
			if e, ok := errors.AsType[*api.Error](err); !ok || e.Exit != tt.exit || !strings.Contains(e.Text, tt.text) {
				t.Errorf("show %v: %v", tt.ids, err)
			}
		}
		if _, err := a.deadLetters.List(t.Context(), api.Pick{Name: "p/wrok"}); err == nil || !strings.Contains(err.Error(), "did you mean p/work?") {
			t.Errorf("list of no role: %v", err)
		}

		// A replay while the role is still failing produces a new dead letter.
		progress, err := replayDeadLetters(t, a, api.Pick{IDs: []string{first.ID}})
		if last := progress[len(progress)-1]; err != nil || last.Letters != 1 || last.Again != 1 || last.Of != 1 {
			t.Errorf("replayed ill: %+v, %v", last, err)
		}
		if _, err := a.deadLetters.Show(t.Context(), api.Pick{IDs: []string{first.ID}}); err == nil {
			t.Error("the letter that was replayed is still there")
		}
		list, _ = a.deadLetters.List(t.Context(), api.Pick{})
		again := slices.IndexFunc(list.Letters, func(l dead.Letter) bool { return l.Header["weir-dead-id"] == first.ID })
		if len(list.Letters) != 15 || again < 0 {
			t.Errorf("%d letters after it failed again, its own %d", len(list.Letters), again)
		}
		if d, err := a.deadLetters.Drop(t.Context(), api.Pick{IDs: []string{list.Letters[again].ID}}); d.Letters != 1 || err != nil {
			t.Errorf("dropped %+v, %v", d, err)
		}
		failing.Store(false)
		progress, err = replayDeadLetters(t, a, api.Pick{Name: "p"})
		if last := progress[len(progress)-1]; err != nil || last.Letters != 14 || last.Again != 0 || last.Of != 14 {
			t.Errorf("replayed: %+v, %v", last, err)
		}
		if len(got.snapshot()) != records-1 {
			t.Errorf("%d records arrived, want all but the dropped of %d", len(got.snapshot()), records)
		}
		if list, err = a.deadLetters.List(t.Context(), api.Pick{}); len(list.Letters) != 0 || err != nil {
			t.Errorf("%d letters are left, %v", len(list.Letters), err)
		}
	})
}

// While no node has a data directory, a dead letter waits, and the status reports that. It is stored as soon as such a
// node joins.
func TestDeadLettersWaitForDataDir(t *testing.T) {
	withCluster(t, "a -> work -> b", func(t *testing.T, c *testCluster) {
		failing := new(atomic.Bool)
		failing.Store(true)
		got := newCountingSink()
		a, _ := c.addNode(Role{Name: "a", Tap: numberedTap{7}}, enableDeadLetters)
		c.addNode(Role{Name: "work", Handler: rejectEverySeventh(failing)}, enableDeadLetters)
		c.addNode(Role{Name: "b", Sink: got}, enableDeadLetters)
		st := c.waitFor("a letter waits", func(st api.Status) bool {
			return len(st.Pipelines) == 1 && strings.Contains(st.Pipelines[0].Reason, "dead letters wait: no node has a data directory")
		})
		if p := st.Pipelines[0]; p.State != "waiting" {
			t.Errorf("the pipeline is %s", p.State)
		}
		c.waitFor("the others arrive", func(api.Status) bool { return len(got.snapshot()) == 6 })
		storer, stop := c.addNode(Role{Name: "idle", Handler: rejectEverySeventh(failing)}, enableDeadLetters, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		st = c.waitFor("the run is finished", isFinished)
		if diff := cmp.Diff([]api.DeadLetters{{Role: "work", Letters: 1}}, st.Pipelines[0].Dead); diff != "" {
			t.Error(diff)
		}
		list, err := a.deadLetters.List(t.Context(), api.Pick{})
		if err != nil || len(list.Letters) != 1 || list.Letters[0].Keeper != string(storer.ID()) {
			t.Errorf("kept: %+v, %v", list, err)
		}
		stop() // the only node that stores dead letters
		if _, err := a.deadLetters.Show(t.Context(), api.Pick{IDs: []string{list.Letters[0].ID}}); err == nil {
			t.Error("a letter was shown whose keeper has left")
		}
	})
}

// gatedHandler is a handler that blocks until gate is closed.
type gatedHandler struct {
	called *atomic.Bool
	gate   chan struct{}
}

func (h gatedHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.called.Store(true)
	select {
	case <-h.gate:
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

// A dead letter that is being replayed cannot be dropped or replayed a second time. Canceling the replay leaves the
// dead letter in its store.
func TestReplayIsExclusive(t *testing.T) {
	withCluster(t, "a -> work -> b", func(t *testing.T, c *testCluster) {
		h := gatedHandler{new(atomic.Bool), make(chan struct{})}
		got := newCountingSink()
		n, _ := c.addNode(Role{Name: "work", Handler: h}, enableDeadLetters, func(cfg *Config) { cfg.DataDir = t.TempDir() })
		c.addNode(Role{Name: "b", Sink: got})
		c.addNode(Role{Name: "a", Tap: numberedTap{0}})
		c.waitFor("all run", isFinished)
		id, err := n.deadLetters.Store.Put(dead.Letter{Pipeline: "p", Role: "work", Record: "r"}, dead.Content{Body: []byte("x")})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		replayed := make(chan error)
		go func() { // stopped by cancel
			replayed <- n.deadLetters.Replay(ctx, api.Pick{IDs: []string{id}}, func(...api.Replayed) error { return nil })
		}()
		c.waitFor("the record is under way", func(api.Status) bool { return h.called.Load() })
		if d, err := n.deadLetters.Drop(t.Context(), api.Pick{IDs: []string{id}}); d.Letters != 0 || d.Busy != 1 || err != nil {
			t.Errorf("dropped while it is replayed: %+v, %v", d, err)
		}
		progress, err := replayDeadLetters(t, n, api.Pick{IDs: []string{id}})
		if last := progress[len(progress)-1]; last.Letters != 0 || last.Of != 1 || len(last.Notes) != 1 || err != nil {
			t.Errorf("replayed twice at once: %+v, %v", last, err)
		}
		cancel()
		<-replayed
		if list, _ := n.deadLetters.List(t.Context(), api.Pick{}); len(list.Letters) != 1 {
			t.Errorf("%d letters after a replay that was given up", len(list.Letters))
		}
		close(h.gate)
		c.waitFor("it is replayed", func(api.Status) bool {
			_, _ = replayDeadLetters(t, n, api.Pick{IDs: []string{id}}) // rejected until the first replay has released the dead letter
			list, err := n.deadLetters.List(t.Context(), api.Pick{})
			return err == nil && len(list.Letters) == 0
		})
		if got.snapshot()["x"] == 0 {
			t.Error("the letter has gone, and its record did not arrive")
		}
	})
}
