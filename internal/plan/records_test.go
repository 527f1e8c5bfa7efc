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

func parse(t *testing.T, text string) *pipefile.File {
	t.Helper()
	f, err := pipefile.Parse("/p/weir.yaml", []byte(text), nil, Resolve)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return f
}

// golden compares a text with a file in testdata.
func golden(t *testing.T, name, got string) {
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

// verbs are the ways to run. "+dir" stands for --data-dir.
var verbs = []struct {
	name string
	way  RunMode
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

// TestRecords holds each decision for each example and recipe under each verb against testdata/records.txt. Most of these decisions
// shape record IDs or stored state, so a changed line may break the runs that users have begun.
func TestRecords(t *testing.T) {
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
			fmt.Fprintf(&all, "== %s\n%s\n", strings.TrimPrefix(path, "../../"), record(parse(t, string(text))))
		}
	}
	for _, file := range recipes.Files {
		fmt.Fprintf(&all, "== %s\n%s\n", file.Name, record(parse(t, string(file.Data))))
	}
	golden(t, "records.txt", all.String())
}

// record lists what the plans of a file say. Verbs that agree on a role share a line.
func record(f *pipefile.File) string {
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
		for _, verb := range verbs {
			verb.way.Machine = twoCores
			line := strings.Join(factsOf(New(f, verb.way), name), " ")
			if agreeing[line] == nil {
				lines = append(lines, line)
			}
			agreeing[line] = append(agreeing[line], verb.name)
		}
		fmt.Fprintln(&b, name)
		for _, line := range lines {
			fmt.Fprintf(&b, "  %s: %s\n", strings.Join(agreeing[line], " "), line)
		}
	}
	return b.String()
}

// facts are decisions as NAME=VALUE, without those that have their zero value.
type facts []string

func (fs *facts) add(name string, value any) {
	switch text := fmt.Sprint(value); text {
	case "", "0", "0s", "false", "[]", "map[]":
	case "true":
		*fs = append(*fs, name)
	default:
		*fs = append(*fs, name+"="+text)
	}
}

func factsOf(p *Plan, name string) (fs facts) {
	r, load := p.File().Roles[name], p.LoadLimits(name)
	fs.add("logged", r.Kind())
	fs.add("nodes", r.Nodes)
	fs.add("emits", p.Summary(name).Emits)
	fs.add("capacity", load.Capacity)
	fs.add("loops", load.HandlerLoops)
	fs.add("procs", load.Procs)
	fs.add("patience", load.Patience)
	fs.add("pauses", load.Pauses)
	fs.add("rate-by-lines", load.Rate.Lines && load.Rate.PerSecond > 0)
	fs.add("lends-lines", load.Sharing.Lines)
	fs.add("speculates", load.Sharing.Speculate)
	fs.add("ordered", load.Gather != nil && load.Gather.Order)
	fs.add("merges", load.Gather != nil && !load.Gather.Order)
	fs.add("state", map[Storage]string{StorageSpool: "spool", StorageShards: "shards"}[p.Summary(name).State])
	switch p.Kind(name) {
	case KindTap:
		fs.addTap(p.TapConfig(name, r.Records))
		fs.add("starts-over", p.MayRepeatInput(name))
	case KindSink:
		sink := p.SinkConfig(name)
		fs.add("feed-continues", sink.Feed.Continues)
		fs.add("feed-restarts", sink.Feed.Restarts)
		fs.add("endless", sink.Endless)
	case KindEndpoint:
		fs.add("requests", p.EndpointConfig(name).Capacity)
		fs.add("tombstones", p.EndpointConfig(name).Tombstones)
	case KindMerge:
		fs.add("merges-lines", p.MergeConfig(name).Lines)
		fs.add("tombstones", p.MergeConfig(name).Tombstones)
	case KindProgram:
		fs.add("block-max", p.ProgramConfig(name).BlockMax)
		fs.add("tombstones", p.ProgramConfig(name).Tombstones)
	case KindTotal, KindWhole:
		exact, beside := p.ByteExactOutput(name)
		fs.add("late", map[RerunBehavior]string{RerunSeparateResult: "apart", RerunCumulativeResult: "added", RerunRejectsInput: "refused"}[p.LateInputPolicy(name)])
		fs.add("exact", exact)
		fs.add("beside", beside)
	case KindStep, KindOperator:
		step := p.StepConfig(name)
		fs.add("numbered", !step.Unnumbered)
		fs.add("tombstone-ports", strings.Trim(fmt.Sprintf("%q", step.Tombstones), "[]"))
		fs.add("expires", step.Endless)
		fs.add("feeds", r.Feeds)
		fs.add("holds-acks", p.HoldsAcks(name, false))
		if p.Kind(name) == KindStep {
			fs.add("prunes", step.Pruning.Prunes)
			fs.add("pruned-fields", step.Pruning.Fields)
			fs.add("ends-pruning", step.Pruning.Ends)
		}
	}
	return fs
}

func (fs *facts) addTap(t TapConfig) {
	fs.add("numbered", t.Env.Text.Numbered)
	fs.add("json", t.Env.Text.JSON)
	fs.add("skips-blanks", t.Env.Text.SkipBlank)
	fs.add("documents", t.Env.Documents)
	fs.add("workers", t.Env.Text.Workers)
	fs.add("block-max", t.Env.Text.BlockMax)
	fs.add("prunes-to", fmt.Sprintf("%q", t.Pruned.Fields))
	fs.add("columns", fmt.Sprintf("%q", t.Columns.Fields))
	fs.add("merges-columns", t.Columns.Merges)
	fs.add("names-files", t.NamesFiles)
	fs.add("lists-files", t.ListsFiles)
	fs.add("meta", t.Env.Meta)
	fs.add("tombstones", t.Env.Tombstones)
	fs.add("skipped-series", len(t.Env.Text.Series))
	fs.add("alone", t.Env.Alone)
	fs.add("divided", t.Env.Divided)
	fs.add("counted-by", t.Env.Counted.By)
	fs.add("counted-for-ever", t.Env.Counted.ForEver)
	fs.add("volatile-acks", t.Env.VolatileAcks)
}
