package sim

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/sim/internal/load"
	"weir/sim/internal/timeline"
	"weir/topology"
)

var update = flag.Bool("update", false, "write the files of testdata")

func TestParseScenario(t *testing.T) {
	s, err := ParseScenario("t", `
about what it shows          # and a comment
graph in -> work -> sink, log
role work nodes 3 capacity 8 takes 5ms fails 1% tagged 2
nodes 10
rate 200
length 40s
size 16KiB
disks
memory 2MiB

at 10s kill leader for 5s
every 5s from 12s until 25s restart random worker
loss 5% bursts 20 on work -> sink-1
at 20s partition work-1 sink-1 | rest for 10s
at 30s pause log for 3s
at 34s pause sink for 1s
at 36s pause
`, Shape{})
	if err != nil {
		t.Fatal(err)
	}
	if s.About != "what it shows" || s.Rate != 200 || s.Length != 40*time.Second || s.Size != 16<<10 || !s.Disks || s.Memory != 2<<20 {
		t.Errorf("header: %q %d %v %d %d", s.About, s.Rate, s.Length, s.Size, s.Memory)
	}
	names := strings.Join(s.allNames(), " ")
	if want := "in-1 work-1 work-2 work-3 sink-1 sink-2 log-1 log-2 bare-1 bare-2"; names != want {
		t.Errorf("nodes %s, want %s", names, want)
	}
	if w := s.Roles[1]; w != (load.Role{Name: "work", Kind: topology.KindGo, Nodes: 3, Capacity: 8, Takes: 5 * time.Millisecond, Fails: 0.01, Tagged: 2}) {
		t.Errorf("role %+v", w)
	}
	var steps, paused []string
	for _, st := range s.steps {
		steps = append(steps, fmt.Sprintf("%v %s", st.at, st.text))
		if st.action.verb == verbPause {
			paused = append(paused, strings.Join(st.action.roles, " "))
		}
	}
	if want := []string{"log", "sink", ""}; !slices.Equal(paused, want) {
		t.Errorf("paused: %q, want %q", paused, want)
	}
	want := []string{
		"0s loss 5% bursts 20 on work -> sink-1", "10s kill leader for 5s", "12s restart random worker",
		"17s restart random worker", "20s partition work-1 sink-1 | rest for 10s", "22s restart random worker",
		"30s pause log for 3s", "34s pause sink for 1s", "36s pause",
	}
	if !slices.Equal(steps, want) {
		t.Errorf("steps:\n%s\nwant:\n%s", strings.Join(steps, "\n"), strings.Join(want, "\n"))
	}
}

// Each error in a scenario is reported in one sentence, with its line number if it has one.
func TestScenarioErrors(t *testing.T) {
	for text, want := range map[string]string{
		"at 5s kil work-1":                 "line 1: unknown word kil: did you mean kill?",
		"at 5s kill work-99":               "line 1: unknown node work-99: did you mean work-1?",
		"at 5s kill nobody-at-all":         "line 1: unknown node nobody-at-all: there are source-1, work-1, work-2, work-3, work-4, work-5, work-6, sink-1, sink-2, bare-1, bare-2, bare-3, source, work, sink, all, rest, worker, tap, sink, bare, leader, follower, voter",
		"at 5s kill random":                "line 1: random needs a role or a class of nodes after it",
		"at 5s kill":                       "line 1: the step or one of its sides names no node",
		"at 5s":                            "line 1: the step does nothing: expected one of kill, drain, restart, crash, lose, move, wipe, reinstall, freeze, starve, stall, slow, busy, full, break, lag, pause, omit, rerun, recover, replay, rotate, replace, expect, add, partition, cut, nat, firewall, loss, duplicate, reorder, delay, bandwidth, mtu",
		"at soon kill leader":              `line 1: "soon" is not a duration, such as 90s or 20ms`,
		"at 61s kill leader":               "line 1: 1m1s is after the scenario's end, length 1m0s",
		"every 1ms restart work-1":         "line 1: every 1ms: at least 10ms",
		"loss 100%":                        `line 1: "100%" is not a percentage from 0% to below 100%`,
		"loss 5":                           `line 1: "5" is not a percentage from 0% to below 100%`,
		"loss 5% burst 20":                 "line 1: unknown word burst: did you mean bursts?",
		"loss 5% bursts 0":                 `line 1: "0" is not a number from 1 to 10000`,
		"duplicate 5% bursts 2":            `line 1: "bursts" has no meaning here`,
		"lag leader":                       "line 1: expected: lag NODES 700ms",
		"lag leader 0s":                    "line 1: lag 0s: expected a time above 0s and up to 24h",
		"expect 90%":                       "line 1: expected: expect 95% within 2s",
		"machines 0":                       `line 1: "0" is not a number from 1 to 1000`,
		"mtu 100":                          "line 1: mtu 100: at least 576 bytes",
		"bandwidth 5":                      "line 1: bandwidth 5: at least 10KiB a second",
		"slow work-1 1x":                   `line 1: "1x" is not a factor above 1x and up to 1000x`,
		"partition work-1 sink-1":          "line 1: expected 2 sides with | between them",
		"partition work-1 | work":          "line 1: work-1 is on two sides at once",
		"cut work-1 -> sink-1 -> source-1": "line 1: a cut has two sides",
		"loss 5%\nat 10s loss 10% for 5s":  "line 2: loss 10% for 5s at 10s contradicts loss 5% of line 1",
		"at 5s kill work-1\nat 9s freeze work-1 for 2s": "line 2: freeze work-1 for 2s at 9s: work-1 has been down since 5s (line 1)",
		"at 5s kill sink":                                 `line 1: kill sink leaves role sink without a node permanently: add a duration, as in "kill sink for 10s"`,
		"at 5s kill sink-1\nat 6s drain sink-2":           `line 2: drain sink-2 leaves role sink without a node permanently: add a duration, as in "drain sink-2 for 10s"`,
		"at 5s stall sink for 0s":                         "line 1: for 0s: a step must last longer",
		"nodes 0":                                         `line 1: "0" is not a number from 1 to 1000`,
		"nodes 100000":                                    `line 1: "100000" is not a number from 1 to 1000`,
		"rate 1e9":                                        `line 1: "1e9" is not a number from 1 to 100000`,
		"length 48h":                                      "line 1: length 48h: at most 24h0m0s",
		"disks on":                                        `line 1: disks: "on" has no meaning here`,
		"size 1MiB":                                       "line 1: size 1MiB: at most 512KiB",
		"memory 1000KiB":                                  "line 1: memory 1000KiB: at least 1MiB",
		"role work nodes":                                 "line 1: expected: role NAME WORD VALUE..., with these words: nodes, capacity, takes, fails, tagged, deadline, poisons, hangs, kills, pairs, drops, partitions, shared, live, takeover, mode, every, merges, keeps, expands, runs, varies, procs, batch",
		"role work kills 1%":                              `role work: dead letters need disks: add a line "disks"`,
		"disks\nrole work hangs 1%":                       "role work: hangs needs a deadline, such as deadline 2s",
		"disks\nrole work kills 60% fails 50%":            "role work: 100% of its records or more fail",
		"role work merges some":                           "line 1: unknown value of merges some: there are all, any",
		"role work merges any":                            "merge work has no fork: only source leads to it; let one role send to several, and let these lead to work",
		"role work merges all":                            `role work: merges all makes dead letters, which need disks: add a line "disks"`,
		"role work drops 50%":                             "role work: no record is dropped by two roles, so each of 3 can drop at most 33%",
		"disks\nrole sink kills 1%":                       "role sink: a sink cannot fail, hang, kill, drop records, make pairs or have a deadline: only poisons is allowed",
		"role work shared 3":                              "role work: only a tap has partitions",
		"role source takeover 3s":                         "role source: takeover needs shared partitions, such as shared 3",
		"at 5s replace work":                              "line 1: replace work: only a tap has an input to replace",
		"role source pairs 1%":                            "role source: a tap handles no records: it cannot fail, have a deadline, drop records or make pairs",
		"role work node 3":                                "line 1: unknown word node: did you mean nodes?",
		"role work mode hole":                             "line 1: unknown mode hole: did you mean whole?",
		"role sink mode whole":                            "role sink is a sink: mode whole is for a role between others",
		"role work mode whole nodes 2":                    `role work: 2 nodes with mode whole need keys: add a line such as "keys 30"`,
		"role work every 5s":                              "role work: every 5s requires mode whole",
		"role work mode whole fails 1%":                   "role work: a whole role handles no single records: it cannot fail, have a deadline, drop records or make pairs",
		"keys 9\nrole work mode whole\nat 5s kill work-1": `line 3: kill work-1 leaves role work without a node permanently: add a duration, as in "kill work-1 for 10s"`,
		"role work nodes 2 tagged 3":                      "role work: tagged 3, but the role has 2 nodes",
		"role wrok nodes 3":                               "role wrok is not in the graph: it has source, work, sink",
		"role work nodes 3\nrole work nodes 2":            "line 2: role work is described twice",
		"graph a -> bare -> c":                            "a role may not be called bare: nodes without a role have that name",
		"at 5s add 3 nothing":                             "line 1: unknown role nothing: there are source, work, sink, bare",
		"at 5s add 3 source":                              "line 1: add source: a tap cannot have more nodes",
		"at 5s pause sinc for 3s":                         "line 1: unknown role sinc: did you mean sink?",
		"at 5s pause nothing-like-it":                     "line 1: unknown role nothing-like-it: there are source, work, sink",
		"at 5s pause work-1 for 3s":                       "line 1: pause work-1: expected one role, or none for the whole pipeline; use freeze to stop nodes",
		"at 5s pause random worker for 3s":                "line 1: pause random worker: expected one role, or none for the whole pipeline; use freeze to stop nodes",
		"at 5s pause sink for 5s\nat 9s pause":            "line 2: pause at 9s contradicts pause sink for 5s of line 1",
		"at 5s pause worker\nat 9s pause work":            "line 2: pause work at 9s contradicts pause worker of line 1",
		"at 5s add work":                                  "line 1: expected: add COUNT ROLE [behind nat|firewall]",
		"# " + strings.Repeat("x", maxScenarioBytes):      fmt.Sprintf("the text has %d bytes, at most %d", maxScenarioBytes+2, maxScenarioBytes),
		"length 24h\nevery 10ms from 1s restart work-1":   "line 2: more than 10000 steps",
		"every 5s kill work-1 for 10s":                    "line 1: kill work-1 for 10s at 10s: work-1 has been down since 5s (line 1)",
		"at 5s add 3 work\nat 9s kill work-9 for 1s\n??":  "line 3: unknown word ??: there are kill, drain, restart, crash, lose, move, wipe, reinstall, freeze, starve, stall, slow, busy, full, break, lag, pause, omit, rerun, recover, replay, rotate, replace, expect, add, partition, cut, nat, firewall, loss, duplicate, reorder, delay, bandwidth, mtu, about, graph, role, node, nodes, machines, bare, rate, length, size, keys, lossy, memory, disks, schedule, ephemeral, relay",
	} {
		_, err := ParseScenario("t", text, Shape{})
		var scenarioErr *ScenarioError
		if !errors.As(err, &scenarioErr) || !strings.HasPrefix(err.Error(), "scenario t") {
			t.Errorf("%.60q: %v", text, err)
			continue
		}
		got := strings.TrimPrefix(strings.TrimPrefix(err.Error(), "scenario t, "), "scenario t: ")
		if got != want {
			t.Errorf("%.60q:\n  %s\nwant\n  %s", text, got, want)
		}
	}
}

// These scenarios look as if their steps conflicted, but they are valid.
func TestScenariosWithoutConflicts(t *testing.T) {
	for _, text := range []string{
		"at 5s kill sink for 10s",
		"at 5s kill work-1 for 2s\nat 9s kill work-1",
		"at 5s loss 5% for 5s\nat 10s loss 10%",
		"loss 5% on work-1\nloss 10% on work-2",
		"at 5s add 3 work\nat 9s kill work-9",
		"at 5s kill leader\nat 9s kill leader",
		"at 5s kill all for 9s\nat 9s stall sink\nat 9.5s kill all for 1s",
		"graph in -> out\nnodes 3",
		"at 5s pause sink for 4s\nat 6s pause work\nat 9s pause sink",
		"at 5s kill all for 9s\nat 6s pause for 1s",
		"bare 3\nat 5s add 1 bare\nat 9s kill bare-1",
	} {
		if _, err := ParseScenario("t", text, Shape{}); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// A Shape overrides the cluster of a scenario, and keeps its steps.
func TestShapeOverridesCluster(t *testing.T) {
	g, err := topology.Parse("a -> b, c -> d")
	if err != nil {
		t.Fatal(err)
	}
	shape := Shape{Nodes: 9, Graph: g, Roles: []load.Role{
		{Name: "a", Kind: topology.KindTap, Nodes: 1}, {Name: "b", Kind: topology.KindGo, Nodes: 2},
		{Name: "c", Kind: topology.KindGo, Nodes: 1}, {Name: "d", Kind: topology.KindSink, Nodes: 1},
	}}
	s, err := ParseScenario("t", "graph x -> y\nnodes 50\nat 5s kill random worker", shape)
	if err != nil {
		t.Fatal(err)
	}
	if names := strings.Join(s.allNames(), " "); names != "a-1 b-1 b-2 c-1 d-1 bare-1 bare-2 bare-3 bare-4" {
		t.Errorf("nodes %s", names)
	}
	if got := s.knownTargetNodes(stepTarget{selector: "worker"}); strings.Join(got, " ") != "b-1 b-2 c-1" {
		t.Errorf("workers %v", got)
	}
}

// Every built-in scenario either parses and says what it shows, or says why it cannot run.
func TestBuiltinsAreValid(t *testing.T) {
	names := make(map[string]bool)
	all := Builtins()
	if all[0].Name != DefaultScenario {
		t.Errorf("the first is %s, want %s", all[0].Name, DefaultScenario)
	}
	for _, b := range all {
		if names[b.Name] {
			t.Errorf("%s is there twice", b.Name)
		}
		names[b.Name] = true
		if b.Lacks != "" {
			if _, err := FindBuiltin(b.Name); err == nil || !strings.Contains(err.Error(), b.Lacks) {
				t.Errorf("%s, which cannot run yet: %v", b.Name, err)
			}
			continue
		}
		s, err := ParseScenario(b.Name, b.Text, Shape{})
		if err != nil {
			t.Error(err)
		}
		if s.About == "" || len(s.steps) == 0 {
			t.Errorf("%s: about %q, %d steps", b.Name, s.About, len(s.steps))
		}
	}
	if _, err := FindBuiltin("tuor"); err == nil || err.Error() != "unknown scenario tuor: did you mean tour?" {
		t.Errorf("an unknown scenario: %v", err)
	}
}

// A seed and a level always give the same text, which is valid. Different seeds give different texts.
func TestChaosIsDeterministicAndValid(t *testing.T) {
	tier.Slow(t)
	for _, level := range []Level{LevelLow, LevelMedium, LevelHigh} {
		texts := make(map[string]uint64)
		for seed := range uint64(200) {
			text, err := Chaos(level, seed, 0)
			if err != nil {
				t.Fatal(err)
			}
			if again, _ := Chaos(level, seed, 0); again != text {
				t.Fatalf("%s, seed %d: the second text differs from the first", level, seed)
			}
			_, body, _ := strings.Cut(text, "\n")
			if other, ok := texts[body]; ok {
				t.Errorf("%s: seeds %d and %d draw the same", level, seed, other)
			}
			texts[body] = seed
			for _, nodes := range []int{0, 5, 9, 50} {
				text, _ := Chaos(level, seed, nodes)
				if _, err := ParseScenario("chaos", text, Shape{Nodes: nodes}); err != nil {
					t.Fatalf("%s, seed %d, %d nodes: %v\n%s", level, seed, nodes, err, text)
				}
			}
		}
	}
	if _, err := Chaos("medum", 1, 0); err == nil || err.Error() != "unknown chaos level medum: did you mean medium?" {
		t.Errorf("an unknown level: %v", err)
	}
}

func FuzzScenario(f *testing.F) {
	for _, b := range Builtins() {
		f.Add(b.Text)
	}
	f.Add("every 5s from 12s until 25s restart random worker\nslow work 10x\nadd 3 bare")
	f.Add("node a roles source work\nnode b roles sink\nnode c\ndisks off\nat 5s kill work-1")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseScenario("f", text, Shape{})
		if err != nil {
			if strings.Contains(err.Error(), "\n") && !strings.Contains(text, "\r") {
				t.Errorf("more than a sentence: %q", err)
			}
			return
		}
		if n := len(s.allNames()); n == 0 || n > 2*maxNodes || len(s.steps) > maxSteps {
			t.Errorf("%d nodes, %d steps", n, len(s.steps))
		}
		for _, st := range s.steps {
			if st.at < 0 || st.at >= s.Length {
				t.Errorf("a step at %v of %v", st.at, s.Length)
			}
		}
	})
}

// The golden file shows a timeline as users see it. Run with -update to rewrite it.
func TestTimelineMatchesGoldenFile(t *testing.T) {
	tl := timeline.Timeline{End: 60 * time.Second}
	for i := range 121 {
		at := time.Duration(i) * timeline.SampleInterval
		s := timeline.Sample{At: at, Acked: uint64(500 * i), Held: 20 << 10}
		if at > 30*time.Second && at < 40*time.Second {
			s.Acked, s.Held = 30_000, 900<<10
		}
		tl.Samples = append(tl.Samples, s)
	}
	tl.Elections = []timeline.Election{{At: time.Second, Leader: "bare-1", Term: 2}, {At: 12 * time.Second, Leader: "work-1", Term: 4}}
	tl.Faults = []timeline.Span{
		{Text: "loss 5%", To: 60 * time.Second},
		{Text: "kill leader (bare-1)", From: 10 * time.Second, To: 10 * time.Second},
		{Text: "stall sink, whose name is too long to show", From: 30 * time.Second, To: 40 * time.Second},
	}
	b := new(strings.Builder)
	if err := tl.Write(b, 100); err != nil {
		t.Fatal(err)
	}
	const file = "testdata/timeline.txt"
	if *update {
		if err := os.WriteFile(file, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if b.String() != string(want) {
		t.Errorf("the timeline is\n%s\nwant\n%s", b, want)
	}
	for _, width := range []int{0, 1, 40, 500} { // no width is too small, even for an empty run
		if err := new(timeline.Timeline).Write(new(strings.Builder), width); err != nil {
			t.Error(err)
		}
	}
}
