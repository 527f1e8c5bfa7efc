package supervisor

import (
	"slices"
	"strings"
	"testing"

	"weir/node/spec"
)

func TestPlanNodes(t *testing.T) {
	tests := []struct {
		name   string
		text   string
		voters int
		want   string
	}{
		{"a fellow each makes good voters",
			"a -> b -> c -> d | a: {tap: {stdin: true}}, b: {exec: [cat], nodes: 2}, c: {exec: [cat], nodes: 2}, d: {sink: {discard: true}}",
			3, "a-1:a b-1:b b-2:b c-1:c c-2:c d-1:d"},
		{"a node alone in its role is none",
			"a -> b -> d | a: {tap: {stdin: true}}, b: {exec: [cat]}, d: {sink: {discard: true}}",
			3, "a-1:a b-1:b d-1:d voter-1: voter-2: voter-3:"},
		{"the rest is filled up",
			"a -> b -> d | a: {tap: {stdin: true}}, b: {exec: [cat], nodes: 2}, d: {sink: {file: 'x-{node}'}, nodes: 5}",
			3, "a-1:a b-1:b b-2:b d-1:d d-2:d d-3:d d-4:d d-5:d voter-1:"},
		{"taps come first",
			"a -> c, b -> c | a: {tap: {file: x}}, b: {tap: {file: y}}, c: {sink: {discard: true}}",
			1, "a-1:a b-1:b c-1:c voter-1:"},
		{"a role may be called voter",
			"voter -> c | voter: {tap: {file: x}}, c: {sink: {discard: true}}",
			2, "voter-1:voter c-1:c voter-2: voter-3:"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			graph, roles, _ := strings.Cut(tt.text, " | ")
			lines := strings.ReplaceAll(graph, ", ", "\n  ")
			f, err := spec.Parse("t.yaml", []byte("pipeline: p\ngraph: |\n  "+lines+"\nroles: {"+roles+"}\n"), nil)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, n := range Plan(f, tt.voters) {
				got = append(got, n.ID+":"+n.Role)
			}
			if s := strings.Join(got, " "); s != tt.want {
				t.Errorf("planNodes = %s\nwant        %s", s, tt.want)
			}
		})
	}
}

func TestNextGeneration(t *testing.T) {
	parents := map[int]int{2: 1, 3: 1, 4: 2, 5: 4, 6: 7, 7: 0}
	known := make(map[int]bool)
	for _, want := range [][]int{{2, 3}, {4}, {5}, nil} {
		got := nextGeneration(1, known, parents)
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Fatalf("after %v come %v, want %v", known, got, want)
		}
		for _, pid := range got {
			known[pid] = true
		}
	}
}

// A leader whose loss would end the run is not killed.
func TestFleetSparesTheTap(t *testing.T) {
	var all children
	for _, n := range []Node{{"in-1", "in"}, {"work-1", "work"}, {"work-2", "work"}, {"out-1", "out"}} {
		all = append(all, &child{Node: n})
	}
	k := killer{after: 1, ripe: true}
	for leader, want := range map[string]*child{"": nil, "in-1": nil, "out-1": nil, "nobody": nil, "work-1": all[1]} {
		if got := k.victim(all, leader, true); got != want {
			t.Errorf("leader %q: the victim is %v, want %v", leader, got, want)
		}
	}
}
