package load

import (
	"strings"
	"testing"

	"weir/sim/draw"
	"weir/stream"
	"weir/topology"
)

// merging makes the workload of a graph in which the roles m and n merge. Role b drops what it may.
func merging(t *testing.T, graph string, any bool) *Workload {
	w, _ := loadOf(t, graph, 1000, Role{})
	cfg := Config{Graph: w.pipeline.Graph, Seed: 1}
	for _, r := range w.roles {
		if r.Name == "m" || r.Name == "n" {
			r.Gather, r.Any = topology.GatherParts, any
		}
		if r.Name == "b" {
			r.Drops = 1 / float64(len(w.roles))
		}
		cfg.Roles = append(cfg.Roles, r)
	}
	w = New(cfg)
	if err := w.pipeline.Validate(); err != nil {
		t.Fatal(err)
	}
	return w
}

// recordOf returns a record that role b drops, or one that it does not.
func recordOf(w *Workload, dropped bool) (n uint64) {
	for (w.dropper(n) == "b") != dropped {
		n++
	}
	return n
}

func TestParts(t *testing.T) {
	const simple, nested = "source -> a, b -> m -> sink", "source -> f, c; f -> a, b -> m -> n; c -> n -> sink"
	for _, test := range []struct {
		graph, merge string
		any, dropped bool
		letter       string
		parts        string
		tombstone    tombstone
	}{
		{simple, "m", false, false, "", "source>a source>b", 0},
		{simple, "m", false, true, "", "source>a", tombstoneNothing},
		{simple, "m", false, true, "source>a", "", tombstoneLetter},
		{nested, "n", false, false, "", "source>f>m source>c", 0},
		{nested, "n", false, true, "", "source>c", tombstoneLetter}, // of m
		{nested, "n", false, false, "source>f>b", "source>c", tombstoneLetter},
		{nested, "n", true, false, "source>f>b", "source>f>m source>c", 0},
		{nested, "n", true, true, "source>f>a", "source>c", tombstoneLetter},
	} {
		w := merging(t, test.graph, test.any)
		parts, tombstone := w.parts(test.merge, "source", recordOf(w, test.dropped), "source", []uint64{letterOf(test.letter)})
		if got := strings.Join(parts, " "); got != test.parts || tombstone != test.tombstone {
			t.Errorf("%+v: %q, tombstone %d", test, got, tombstone)
		}
	}
}

// A merged row has all branches, unless a branch has a dead letter. If a branch gives nothing, the merge has one.
func TestOutcomeOfMerge(t *testing.T) {
	const graph, row = "source -> a, b -> m -> sink", "source>m>sink"
	for _, test := range []struct {
		any, dropped bool
		got          uint64
		missing      string
	}{
		{false, false, 0, row},
		{false, false, draw.Hash(row), ""},
		{false, false, letterOf("source>a"), ""},
		{false, true, letterOf("source>m"), ""},
		{false, true, 0, row},
		{true, false, letterOf("source>a"), row},
		{true, true, letterOf("source>a"), ""},
	} {
		w := merging(t, graph, test.any)
		o := w.outcomes()["source"]
		if got := o.Missing(recordOf(w, test.dropped), []uint64{test.got}); got != test.missing {
			t.Errorf("%+v: %q is missing", test, got)
		}
	}
}

// What a merge makes has the path of the fork, whichever part comes first.
func TestOrigin(t *testing.T) {
	w := merging(t, "source -> f -> a, b -> m -> sink", false)
	a, b := w.body(3, "source>f+>a"), w.body(3, "source>f+>b")
	for _, r := range []stream.Record{
		{Parts: []stream.Record{{Out: stream.Out{Body: b}}}},
		{Out: stream.Out{Body: append(append(a, '\n'), b...)}},
	} {
		if n, path, err := w.origin("m", &r); n != 3 || path != "source>f+" || err != nil {
			t.Errorf("record %d by %s, %v", n, path, err)
		}
	}
}
