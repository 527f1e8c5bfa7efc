package load

import (
	"strings"
	"testing"

	"weir/internal/base/draw"
	"weir/stream"
	"weir/topology"
)

// newMergeWorkload returns a workload for a graph in which the roles m and n are merges. Role b drops as many records
// as a single role can.
func newMergeWorkload(t *testing.T, graph string, any bool) *Workload {
	w, _ := newTestWorkload(t, graph, 1000, Role{})
	cfg := Config{Graph: w.pipeline.Graph, Seed: 1}
	for _, r := range w.roles {
		if r.Name == "m" || r.Name == "n" {
			r.Assembly, r.Any = topology.AssemblyParts, any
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

// findRecord returns the first record that role b drops, or the first that it does not drop.
func findRecord(w *Workload, dropped bool) (n uint64) {
	for (w.droppingRole(n) == "b") != dropped {
		n++
	}
	return n
}

func TestPartsAndTombstonesAtMerge(t *testing.T) {
	const simple, nested = "source -> a, b -> m -> sink", "source -> f, c; f -> a, b -> m -> n; c -> n -> sink"
	for _, test := range []struct {
		graph, merge string
		any, dropped bool
		letter       string
		parts        string
		tombstone    tombstoneReason
	}{
		{simple, "m", false, false, "", "source>a source>b", 0},
		{simple, "m", false, true, "", "source>a", tombstoneDropped},
		{simple, "m", false, true, "source>a", "", tombstoneDeadLetter},
		{nested, "n", false, false, "", "source>f>m source>c", 0},
		{nested, "n", false, true, "", "source>c", tombstoneDeadLetter}, // the dead letter of m
		{nested, "n", false, false, "source>f>b", "source>c", tombstoneDeadLetter},
		{nested, "n", true, false, "source>f>b", "source>f>m source>c", 0},
		{nested, "n", true, true, "source>f>a", "source>c", tombstoneDeadLetter},
	} {
		w := newMergeWorkload(t, test.graph, test.any)
		parts, tombstone := w.partsAfterEmit(test.merge, "source", findRecord(w, test.dropped), "source", []uint64{deadLetterPathID(test.letter)})
		if got := strings.Join(parts, " "); got != test.parts || tombstone != test.tombstone {
			t.Errorf("%+v: %q, tombstone %d", test, got, tombstone)
		}
	}
}

// A merged row is required unless a branch has a dead letter. If a branch drops the record, the merge itself must have
// a dead letter.
func TestExpectedOutcomeOfMerge(t *testing.T) {
	const graph, row = "source -> a, b -> m -> sink", "source>m>sink"
	for _, test := range []struct {
		any, dropped bool
		got          uint64
		missing      string
	}{
		{false, false, 0, row},
		{false, false, draw.Hash(row), ""},
		{false, false, deadLetterPathID("source>a"), ""},
		{false, true, deadLetterPathID("source>m"), ""},
		{false, true, 0, row},
		{true, false, deadLetterPathID("source>a"), row},
		{true, true, deadLetterPathID("source>a"), ""},
	} {
		w := newMergeWorkload(t, graph, test.any)
		o := w.expectedOutcomes()["source"]
		if got := o.Missing(findRecord(w, test.dropped), []uint64{test.got}); got != test.missing {
			t.Errorf("%+v: %q is missing", test, got)
		}
	}
}

// The input of a merge is identified by the path of the fork, whichever part comes first.
func TestMergeInputHasPathOfFork(t *testing.T) {
	w := newMergeWorkload(t, "source -> f -> a, b -> m -> sink", false)
	a, b := w.makeBody(3, "source>f+>a"), w.makeBody(3, "source>f+>b")
	for _, r := range []stream.Record{
		{Parts: []stream.Record{{Out: stream.Out{Body: b}}}},
		{Out: stream.Out{Body: append(append(a, '\n'), b...)}},
	} {
		if n, path, err := w.identifyRecord("m", &r); n != 3 || path != "source>f+" || err != nil {
			t.Errorf("record %d by %s, %v", n, path, err)
		}
	}
}
