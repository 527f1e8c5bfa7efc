package plan

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"

	"weir/internal/pipefile"
)

var update = flag.Bool("update", false, "write the files in testdata anew")

var twoCores = Machine{CPUs: 2, Threads: 2}

func mustParse(t *testing.T, text string) *pipefile.File {
	t.Helper()
	f, err := pipefile.Parse("/p/weir.yaml", []byte(text), nil, Resolve)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return f
}

// checkGolden compares got with a file in testdata. With -update, it rewrites the file first.
func checkGolden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Split(string(want), "\n"), strings.Split(got, "\n")); diff != "" {
		t.Errorf("%s differs (-want +got); if that is meant, run go test -update:\n%s", path, diff)
	}
}

// subcommands lists the run mode of each subcommand. "+dir" stands for --data-dir.
var subcommands = []struct {
	name    string
	runMode RunMode
}{
	{"run", RunMode{Place: SingleNode, Memory: 64 << 20, Prune: true}},
	{"run+dir", RunMode{Place: SingleNode, Memory: 64 << 20, Prune: true, DataDir: true}},
	{"test", RunMode{Place: SingleNode, Memory: 64 << 20}},
	{"dry", RunMode{Place: SingleNode, Memory: 64 << 20, DataDir: true}},
	{"up", RunMode{Place: LocalProcesses}},
	{"up+dir", RunMode{Place: LocalProcesses, DataDir: true}},
	{"start", RunMode{DataDir: true, Keep: true}},
	{"sim", RunMode{DataDir: true}},
	{"join", RunMode{Place: RemoteCluster, Spread: true}},
}

// TestDecisionsMatchGoldenFile compares every decision for every example and recipe, under every subcommand, with
// testdata/records.txt. Most of these decisions affect record IDs or stored state, so a changed line may break runs
// that users have already started.
func TestDecisionsMatchGoldenFile(t *testing.T) {
	recipes, err := txtar.ParseFile("testdata/recipes.txtar")
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	paths, _ := filepath.Glob("../../examples/*/*.yaml") // The pattern is valid.
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(text), "\ngraph:") {
			fmt.Fprintf(&all, "== %s\n%s\n", strings.TrimPrefix(path, "../../"), formatDecisions(mustParse(t, string(text))))
		}
	}
	for _, file := range recipes.Files {
		fmt.Fprintf(&all, "== %s\n%s\n", file.Name, formatDecisions(mustParse(t, string(file.Data))))
	}
	checkGolden(t, "records.txt", all.String())
}

// formatDecisions lists the decisions of all plans of a file. Subcommands that agree about a role share one line.
func formatDecisions(f *pipefile.File) string {
	var b strings.Builder
	p := New(f, RunMode{})
	for _, problem := range p.Lint() {
		fmt.Fprintln(&b, problem)
	}
	if err := p.CheckSchedule(); err != nil {
		fmt.Fprintln(&b, err)
	}
	fmt.Fprintf(&b, "graph: %s\nnodes of up:", strings.ReplaceAll(f.Pipeline.Graph.String(), "\n", "; "))
	for _, n := range p.LocalNodes(3) {
		b.WriteString(" " + n.ID)
	}
	b.WriteString("\n")
	for _, name := range p.Roles() {
		var lines []string
		agreeing := make(map[string][]string)
		for _, subcommand := range subcommands {
			subcommand.runMode.Machine = twoCores
			line := strings.Join(decisionsOf(New(f, subcommand.runMode), name), " ")
			if agreeing[line] == nil {
				lines = append(lines, line)
			}
			agreeing[line] = append(agreeing[line], subcommand.name)
		}
		fmt.Fprintln(&b, name)
		for _, line := range lines {
			fmt.Fprintf(&b, "  %s: %s\n", strings.Join(agreeing[line], " "), line)
		}
	}
	return b.String()
}

// A decisionList holds decisions in the form NAME=VALUE. Decisions with a zero value are omitted.
type decisionList []string

func (list *decisionList) add(name string, value any) {
	switch text := fmt.Sprint(value); text {
	case "", "0", "0s", "false", "[]", "map[]":
	case "true":
		*list = append(*list, name)
	default:
		*list = append(*list, name+"="+text)
	}
}

func decisionsOf(p *Plan, name string) (list decisionList) {
	r, load := p.File().Roles[name], p.LoadLimits(name)
	list.add("logged", r.Kind())
	list.add("nodes", r.Nodes)
	list.add("emits", p.Summary(name).Emits)
	list.add("capacity", load.Capacity)
	list.add("loops", load.HandlerLoops)
	list.add("procs", load.Procs)
	list.add("patience", load.DrainTimeout)
	list.add("pauses", load.Pauses)
	list.add("rate-by-lines", load.Rate.Lines && load.Rate.PerSecond > 0)
	list.add("lends-lines", load.Sharing.Lines)
	list.add("speculates", load.Sharing.Speculate)
	list.add("ordered", load.Assembly != nil && load.Assembly.Order)
	list.add("merges", load.Assembly != nil && !load.Assembly.Order)
	list.add("state", map[Storage]string{StorageSpool: "spool", StorageShards: "shards"}[p.Summary(name).State])
	switch p.Kind(name) {
	case KindTap:
		list.addTap(p.TapConfig(name, r.Records))
		list.add("starts-over", p.MayRepeatInput(name))
	case KindSink:
		sink := p.SinkConfig(name)
		list.add("feed-continues", sink.Feed.Continues)
		list.add("feed-restarts", sink.Feed.Restarts)
		list.add("feed-streams", sink.Feed.Streams)
		list.add("endless", sink.Endless)
	case KindEndpoint:
		list.add("requests", p.EndpointConfig(name).Capacity)
		list.add("tombstones", p.EndpointConfig(name).Tombstones)
	case KindMerge:
		list.add("merges-lines", p.MergeConfig(name).Lines)
		list.add("tombstones", p.MergeConfig(name).Tombstones)
	case KindProgram:
		list.add("block-max", p.ProgramConfig(name).BlockMax)
		list.add("tombstones", p.ProgramConfig(name).Tombstones)
	case KindTotal, KindWhole:
		exact, sharesSink := p.ByteExactOutput(name)
		list.add("late", map[RerunBehavior]string{RerunSeparateResult: "apart", RerunCumulativeResult: "added", RerunRejectsInput: "refused"}[p.LateInputPolicy(name)])
		list.add("exact", exact)
		list.add("beside", sharesSink)
	case KindStep, KindOperator:
		step := p.StepConfig(name)
		list.add("numbered", !step.Unnumbered)
		list.add("tombstone-ports", strings.Trim(fmt.Sprintf("%q", step.Tombstones), "[]"))
		list.add("expires", step.Endless)
		list.add("feeds", r.Feeds)
		list.add("holds-acks", p.HoldsAcks(name, false))
		if p.Kind(name) == KindStep {
			list.add("prunes", step.Pruning.Prunes)
			list.add("pruned-fields", step.Pruning.Fields)
			list.add("ends-pruning", step.Pruning.Ends)
		}
	}
	return list
}

func (list *decisionList) addTap(t TapConfig) {
	list.add("numbered", t.Env.Text.Numbered)
	list.add("json", t.Env.Text.JSON)
	list.add("skips-blanks", t.Env.Text.SkipBlank)
	list.add("documents", t.Env.Documents)
	list.add("workers", t.Env.Text.Workers)
	list.add("block-max", t.Env.Text.BlockMax)
	list.add("prunes-to", fmt.Sprintf("%q", t.Pruned.Fields))
	list.add("columns", fmt.Sprintf("%q", t.Columns.Fields))
	list.add("merges-columns", t.Columns.Merges)
	list.add("names-files", t.NamesFiles)
	list.add("lists-files", t.ListsFiles)
	list.add("meta", t.Env.Meta)
	list.add("tombstones", t.Env.Tombstones)
	list.add("skipped-series", len(t.Env.Text.Series))
	list.add("alone", t.Env.Alone)
	list.add("divided", t.Env.Divided)
	list.add("counted-by", t.Env.Counted.By)
	list.add("counted-for-ever", t.Env.Counted.ForEver)
	list.add("volatile-acks", t.Env.VolatileAcks)
}
