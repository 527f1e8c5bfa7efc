package load

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/draw"
	"weir/node"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// newTestWorkload returns a workload for a graph whose tap is called "source".
func newTestWorkload(t *testing.T, graph string, rate int, source Role) (*Workload, *check.History) {
	t.Helper()
	g, err := topology.Parse(graph)
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{Graph: g, Rate: rate, Seed: 1, History: check.NewHistory()}
	for _, name := range g.Roles() {
		r := Role{Name: name, Kind: topology.KindGo, Nodes: 1}
		switch {
		case name == "source":
			r = source
			r.Name, r.Kind, r.Nodes = name, topology.KindTap, max(r.Nodes, 1)
		case len(g.Out(name)) == 0:
			r.Kind = topology.KindSink
		}
		cfg.Roles = append(cfg.Roles, r)
	}
	return New(cfg), cfg.History
}

func TestExpectedOutcomesFollowGraph(t *testing.T) {
	a, b := "source>a>sink", "source>b>sink"
	for _, test := range []struct {
		graph   string
		split   bool
		leaves  []string
		missing string
	}{
		{"source -> a -> sink", false, []string{a}, ""},
		{"source -> a -> sink", false, nil, a},
		{"source -> a, b -> sink", false, []string{b, a}, ""},
		{"source -> a, b -> sink", false, []string{a}, b},
		{"source -> a, b -> sink", true, []string{a}, ""},
		{"source -> a, b -> sink", true, []string{b}, ""},
		{"source -> a, b -> sink", true, nil, a},
	} {
		w, _ := newTestWorkload(t, test.graph, 1000, Role{})
		for i, r := range w.pipeline.Roles {
			if r.Name == "source" && test.split {
				w.pipeline.Roles[i].Send = topology.SendSplit
			}
		}
		var leaves []uint64
		o := w.expectedOutcomes()["source"]
		for _, path := range test.leaves {
			leaves = append(leaves, draw.Hash(path))
			if o.Find(draw.Hash(path)) == nil {
				t.Errorf("%s (split %v): there is no outcome %s", test.graph, test.split, path)
			}
		}
		if o.Find(draw.Hash("source>sink")) != nil {
			t.Errorf("%s: there is an outcome that the graph does not have", test.graph)
		}
		if got := o.Missing(0, leaves); got != test.missing {
			t.Errorf("%s (split %v) with %q: %q is missing, want %q", test.graph, test.split, test.leaves, got, test.missing)
		}
	}
}

// parseBody detects every change to a body.
func FuzzBody(f *testing.F) {
	w := &Workload{seed: 7}
	f.Add([]byte("1 source 2"))
	f.Add([]byte("01 source>work 0"))
	f.Add(w.makeBody(3, "source>work"))
	f.Fuzz(func(t *testing.T, body []byte) {
		number, path, err := w.parseBody(body)
		if err == nil && string(w.makeBody(number, path)) != string(body) {
			t.Errorf("%q was taken for record %d of %s", body, number, path)
		}
	})
}

func TestBodyOfAnotherSeedIsRejected(t *testing.T) {
	w, other := &Workload{seed: 1}, &Workload{seed: 2}
	if _, _, err := w.parseBody(w.makeBody(5, "source>work")); err != nil {
		t.Errorf("its own body: %v", err)
	}
	if _, _, err := w.parseBody(other.makeBody(5, "source>work")); !errors.Is(err, errCorruptBody) {
		t.Errorf("the body of another seed: %v, want errBody", err)
	}
}

// A tap reads at its rate, catches up when it is reopened, and ends after Stop.
func TestTapPacesCatchesUpAndStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, h := newTestWorkload(t, "source -> work -> sink", 1, Role{})
		tap := sourceRole(t, w, "source-1.2").Tap
		ctx := t.Context()
		parts, _ := tap.Partitions(ctx)
		if len(parts) != 1 || parts[0] != "source/source-1" {
			t.Fatalf("partitions %q", parts)
		}
		r, err := tap.Open(ctx, parts[0], nil)
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		var positions []stream.Position
		for range 21 {
			_, pos, err := r.Next(ctx)
			if err != nil {
				t.Fatal(err)
			}
			positions = append(positions, pos)
		}
		if d := time.Since(start); d != 20*time.Second {
			t.Errorf("21 records took %v, want 20s", d)
		}
		for _, pos := range positions[:20] {
			r.Done(pos, nil)
			r.Done(pos, nil) // a repeated ack is counted once
		}
		if w.Acked() != 20 || w.Settled() {
			t.Errorf("%d acked, settled %v", w.Acked(), w.Settled())
		}
		r, _ = tap.Open(ctx, parts[0], nil)
		start = time.Now()
		for range 21 {
			_, _, _ = r.Next(ctx)
		}
		if d := time.Since(start); d != 0 {
			t.Errorf("the second reading took %v, want no time", d)
		}
		w.Stop()
		if _, _, err := r.Next(ctx); err != io.EOF {
			t.Errorf("Next after Stop: %v, want EOF", err)
		}
		if w.Settled() {
			t.Error("settled, though the second opening has no acks")
		}
		for _, pos := range positions {
			r.Done(pos, nil)
		}
		if !w.Settled() || w.Acked() != 21 {
			t.Errorf("all acked: settled %v, %d acked", w.Settled(), w.Acked())
		}
		events := 0
		for range h.All {
			events++
		}
		if want := 2 + 42 + 41 + 20 + 1; events != want { // openings, reads, acks, repeated acks, end of input
			t.Errorf("%d events, want %d", events, want)
		}
	})
}

// sourceRole creates the role "source" for a node.
func sourceRole(t *testing.T, w *Workload, id topology.NodeID) node.Role {
	t.Helper()
	r, err := w.Role("source", id, nil, "", NewPace())
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestTapCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestWorkload(t, "source -> work -> sink", 1, Role{})
		ctx, cancel := context.WithCancel(t.Context())
		r, _ := sourceRole(t, w, "source-1").Tap.Open(ctx, "source/source-1", nil)
		_, _, _ = r.Next(ctx)
		go func() { time.Sleep(time.Millisecond); cancel() }()
		if _, _, err := r.Next(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("Next = %v, want a cancelled context", err)
		}
	})
}

// A tap resumes from its position. After a replacement the position is invalid, and the new input is read from its
// start.
func TestTapResumesUnlessInputIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestWorkload(t, "source -> work -> sink", 10, Role{Nodes: 2, Shared: true, Partitions: 2})
		ctx := t.Context()
		one, two := sourceRole(t, w, "source-1").Tap, sourceRole(t, w, "source-2").Tap
		parts, _ := one.Partitions(ctx)
		if others, _ := two.Partitions(ctx); !slices.Equal(parts, []string{"source/shared/1", "source/shared/2"}) || !slices.Equal(others, parts) {
			t.Fatalf("partitions %q and %q", parts, others)
		}
		r, _ := one.Open(ctx, parts[0], nil)
		first, pos, _ := r.Next(ctx)
		_, _, _ = r.Next(ctx)
		r.Done(pos, nil)
		s, err := two.Open(ctx, parts[0], pos)
		if err != nil {
			t.Fatal(err)
		}
		if second, _, _ := s.Next(ctx); string(second.Body[:2]) != "1 " || string(first.Body[:2]) != "0 " {
			t.Errorf("it reads %q after %q", second.Body, first.Body)
		}
		w.Replace("source", "source-2")
		if _, err := one.Open(ctx, parts[0], pos); !errors.Is(err, stream.ErrReset) {
			t.Errorf("the position in another input: %v", err)
		}
		if s, err = one.Open(ctx, parts[0], nil); err != nil {
			t.Fatal(err)
		}
		fresh, _, _ := s.Next(ctx)
		if number, _, _ := w.parseBody(fresh.Body); number != 1<<check.RecordBits {
			t.Errorf("the other input begins with record %#x", number)
		}
		if _, err := two.Open(ctx, parts[0], pos); !errors.Is(err, stream.ErrReset) {
			t.Errorf("the position in a replaced input: %v", err)
		}
	})
}
