package sim

import (
	"embed"
	"fmt"
	"slices"
	"strings"
)

// This file lists the scenarios that are embedded in the weir binary, which "weir sim" runs by name. It does no I/O.

//go:embed scenarios/*.txt
var builtinFiles embed.FS

// DefaultScenario is the name of the scenario that runs if the user names none.
const DefaultScenario = "tour"

// Builtin describes an embedded scenario. It may instead be a placeholder for a fault that cannot be simulated yet, in
// which case Lacks says what the simulator lacks for it.
type Builtin struct {
	Name  string
	About string // one sentence that says what the scenario shows
	Text  string // the scenario, as input for ParseScenario
	Lacks string // empty for a scenario that can run
}

// unsupportedFaults lists the faults that have a name, but cannot be simulated yet.
var unsupportedFaults = []Builtin{
	{Name: "leader-disk-hang", Lacks: "simulated disks do not hang: see the tests of package consensus"},
	{Name: "clock-jump", Lacks: "virtual time has one clock for all nodes"},
	{Name: "out-of-memory", Lacks: "all nodes share one process here: see real processes"},
	{Name: "foreign-cluster", Lacks: "one cluster a run so far"},
	{Name: "two-clusters", Lacks: "one cluster a run so far"},
	{Name: "mixed-versions", Lacks: "there is one version so far"},
	{Name: "graph-change-in-failover", Lacks: "a scenario cannot change its graph: see the tests of package sim"},
	{Name: "out-of-files", Lacks: "simulated nodes open no files"},
}

// Builtins lists the embedded scenarios and the faults that cannot be simulated yet. The default scenario comes first,
// and the others are sorted by name.
func Builtins() []Builtin {
	all := slices.Clone(unsupportedFaults)
	files, _ := builtinFiles.ReadDir("scenarios") // Reading embedded files cannot fail.
	for _, f := range files {
		text, _ := builtinFiles.ReadFile("scenarios/" + f.Name())
		b := Builtin{Name: strings.TrimSuffix(f.Name(), ".txt"), Text: string(text)}
		for line := range strings.Lines(b.Text) {
			if about, ok := strings.CutPrefix(line, "about "); ok {
				b.About = strings.TrimSpace(about)
			}
		}
		all = append(all, b)
	}
	slices.SortFunc(all, func(a, b Builtin) int {
		switch {
		case a.Name == DefaultScenario:
			return -1
		case b.Name == DefaultScenario:
			return 1
		}
		return strings.Compare(a.Name, b.Name)
	})
	return all
}

// numberedAliases are alternative names of scenarios, which have a serial number as a prefix. For example, f2-voter-dies
// means voter-dies.
var numberedAliases = []string{
	"f1-leader-dies", "f2-voter-dies", "f3-worker-dies", "f4-source-dies", "f5-sink-dies", "f6-two-die-at-once", "f7-no-quorum",
	"f8-one-way-cuts", "f9-acks-cut", "f10-bridge", "f11-grey", "f12-leader-disk-hang", "f13-clock-jump", "f14-disk-full",
	"f15-torn-log", "f16-out-of-memory", "f17-bad-network", "f18-mtu-hole", "f19-foreign-cluster", "f20-two-clusters",
	"f21-mixed-versions", "f22-graph-change-in-failover", "f23-poison-record", "f24-killer-record", "f25-crash-loop",
	"f26-hung-worker", "f27-zombie", "f28-lost-acks", "f29-source-reset", "f30-partial-write", "f31-sink-stands",
	"f32-power-loss-of-all", "f33-many-join-and-leave", "f34-overload", "f35-out-of-files",
}

// FindBuiltin returns the text of an embedded scenario. It also accepts the numbered aliases, such as f1-leader-dies
// for leader-dies, and "orchestrator" in place of "leader".
func FindBuiltin(name string) (string, error) {
	wanted := strings.ReplaceAll(name, leaderSynonym, "leader") // leaderSynonym is "orchestrator".
	if slices.Contains(numberedAliases, wanted) {
		_, wanted, _ = strings.Cut(wanted, "-")
	}
	var names []string
	for _, b := range Builtins() {
		switch {
		case b.Name == wanted && b.Lacks != "":
			return "", fmt.Errorf("scenario %s cannot run yet: %s", name, b.Lacks)
		case b.Name == wanted:
			return b.Text, nil
		case b.Lacks == "":
			names = append(names, b.Name)
		}
	}
	return "", unknownWordError("scenario", name, names...)
}
