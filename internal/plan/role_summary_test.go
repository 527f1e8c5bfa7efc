package plan

import (
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// sampleRoles defines the roles that test graphs may use. Each is named after what it does.
var sampleRoles = map[string]string{
	"file":    "tap: {file: in}",
	"follow":  "tap: {file: in, follow: true}",
	"tail":    "tap: {file: in, follow: true, from: end}",
	"stdin":   "tap: stdin",
	"jobs":    "tap: jobs",
	"put":     "tap: put",
	"group":   "tap: {kafka: {brokers: h, topic: t, group: g, until: end}}",
	"step":    "jq: .a",
	"each":    "sh: cat",
	"stays":   "sh: cat, mode: line",
	"paced":   "sh: cat, rate: 10/s",
	"post":    "http: 'http://h/'",
	"sort":    "sh: sort, mode: whole",
	"uniq":    "sh: uniq, mode: whole",
	"sum":     "aggregate: {by: {k: .k}, into: {n: count}}",
	"visits":  "aggregate: {by: {k: .k}, window: {gap: 1m, time: .t}}",
	"hourly":  "aggregate: {by: {k: .k}, window: {size: 1h, time: .t}}",
	"fresh":   "dedupe: {key: .id}",
	"out":     "sink: {file: out}",
	"archive": "sink: {file: archive, append: true}",
	"series":  "sink: {file: 'part-{n}', rotate: {size: 1MiB}}",
	"parts":   "sink: {file: '{json:k}.txt'}",
	"folder":  "sink: {directory: d}",
	"upsert":  "sink: {sqlite: {file: db, table: t, columns: {k: json:k}, upsert: [k]}}",
}

// pipelineText returns a pipeline file for a graph whose roles are taken from sampleRoles.
func pipelineText(graph string) string {
	text := "pipeline: p\ngraph: " + graph + "\nroles:\n"
	for name, role := range sampleRoles {
		if strings.Contains(graph, name) {
			text += "  " + name + ": {" + role + "}\n"
		}
	}
	return text
}

func TestRoleSummary(t *testing.T) {
	var (
		run    = RunMode{Place: SingleNode}
		runDir = RunMode{Place: SingleNode, DataDir: true}
		upDir  = RunMode{Place: LocalProcesses, DataDir: true}
		join   = RunMode{Place: RemoteCluster}
	)
	for _, tc := range []struct {
		graph, role string
		runMode     RunMode
		want        string // kind | gets | state | acks end at | order | second run
	}{
		{"file -> step -> out", "file", run, "tap | [] |  | [out] | any | starts over"},
		{"file -> step -> out", "file", runDir, "tap | [] |  | [out] | any | resumes from its checkpoint"},
		{"stdin -> step -> out", "stdin", runDir, "tap | [] |  | [out] | any | starts over"},
		{"group -> step -> out", "group", run, "tap | [] |  | [out] | any | resumes from its checkpoint"},
		{"group -> sort -> out", "group", run, "tap | [] |  | [sort] | any | starts over"},
		{"tail -> step -> out", "tail", run, "tap | [] |  | [out] | any | takes only what arrives while it runs"},
		{"tail -> step -> out", "tail", runDir, "tap | [] |  | [out] | any | resumes from its checkpoint"},
		{"file -> out", "file", RunMode{Keep: true}, "tap | [] |  | [out] | any | starts over"},
		{"file -> out", "out", RunMode{Keep: true}, "sink | [block] |  | [out] | any | renames its old file, and writes a new one"},
		{"group -> out", "out", run, "sink | [block] |  | [out] | any | appends"},
		{"jobs -> step -> out", "jobs", runDir, "tap | [] |  | [out] | any | takes only what arrives while it runs"},
		{"file -> step -> out", "step", run, "step | [block] |  | [out] | any | "},
		{"file -> step -> post -> out", "step", run, "step | [block] |  | [out] | any | "},
		{"file -> step -> post -> out", "post", run, "endpoint | [line] |  | [out] | any | "},
		{"file -> stays -> out", "stays", run, "program | [line] |  | [out] | any | "},
		{"file -> paced -> out", "paced", run, "program | [line] |  | [out] | any | "},
		{"file, follow -> each -> out", "each", run, "program | [block line] |  | [out] | any | "},
		{"file -> sum -> out", "file", run, "tap | [] |  | [sum-total] | any | starts over"},
		{"file -> sum -> out", "sum-total", run, "total | [block] | spool files | [sum-total] | any | starts with empty state"},
		{"file -> sum -> out", "sum-total", upDir, "total | [block] | shards | [sum-total] | any | emits a result of the new lines"},
		{"file -> sum -> upsert", "sum-total", runDir, "total | [block] | spool files | [sum-total] | any | emits a result of all lines so far"},
		{"file -> sum -> upsert, out", "sum-total", runDir, "total | [block] | spool files | [sum-total] | any | rejects new lines"},
		{"file -> sort -> out", "sort", upDir, "whole | [block] | spool files | [sort] | any | emits a result of the new lines"},
		{"file -> sort -> out", "sort", join, "whole | [block] | shards | [sort] | any | starts with empty state"},
		{"follow -> hourly -> out", "hourly", runDir, "operator | [block] | shards | [hourly] | of the source | continues with its open windows, and closed ones stay closed"},
		{"file -> fresh -> out", "fresh", run, "operator | [block] | shards | [out] | of the source | starts with empty state"},
		{"file -> fresh -> out", "fresh", runDir, "operator | [block] | shards | [fresh] | of the source | continues with its state"},
		{"jobs -> fresh -> out", "fresh", runDir, "operator | [line] | shards | [out] | of the source | continues with its state"},
		{"file -> out", "out", run, "sink | [block] |  | [out] | any | replaces its file"},
		{"file -> out", "out", runDir, "sink | [block] |  | [out] | any | appends"},
		{"file -> archive", "archive", run, "sink | [block] |  | [archive] | any | appends"},
		{"file -> series", "series", run, "sink | [block] |  | [series] | any | appends"},
		{"file -> parts", "parts", run, "sink | [block] |  | [parts] | any | replaces the files for which it has lines, and keeps the others"},
		{"file -> step -> out; step.dead -> each -> archive", "archive", run, "sink | [dead] |  | [archive] | any | appends"},
		{"file -> each -> out; each.err -> out", "out", run, "sink | [block err] |  | [out] | any | replaces its file"},
		{"file -> folder", "folder", run, "sink | [line] |  | [folder] | any | adds files, or replaces those of the same name"},
		{"file -> upsert", "upsert", run, "sink | [block] |  | [upsert] | of the source | replaces rows by their key"},
	} {
		r := New(mustParse(t, pipelineText(tc.graph)), tc.runMode).Summary(tc.role)
		if got := fmt.Sprintf("%s | %v | %s | %v | %s | %s", r.Kind, r.Gets, r.State, r.AcksEnd, r.Order, r.Again); got != tc.want {
			t.Errorf("role %s of %s, %+v:\n got %s\nwant %s", tc.role, tc.graph, tc.runMode, got, tc.want)
		}
	}
}

func TestAcksDoNotWaitForLossyEdge(t *testing.T) {
	p := New(mustParse(t, pipelineText("file -> out, archive")+"edges: {file -> archive: {lossy: newest}}"), RunMode{})
	if diff := cmp.Diff([]string{"out"}, p.Summary("file").AcksEnd); diff != "" {
		t.Error(diff)
	}
	if text := p.Explain(); !strings.Contains(text, "The edge file -> archive is lossy") {
		t.Errorf("the edge is not named:\n%s", text)
	}
}

// A plan shares no mutable data with its file, and is safe for concurrent use.
func TestPlanIsImmutable(t *testing.T) {
	text := pipelineText("follow -> each -> fresh -> hourly -> upsert") + "edges: {follow -> each: {by: key, key: line}}"
	f := mustParse(t, text)
	before := f.Clone()
	p := New(f, RunMode{Place: SingleNode, RunName: "other"})
	if !reflect.DeepEqual(f, before) {
		t.Error("New has changed its file")
	}
	want := New(before, p.RunMode()).Explain()
	clear(f.Roles)
	clear(p.Pipeline().Keys)
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			if got := p.Explain(); got != want || len(p.Lint()) == 0 || len(p.Pipeline().Keys) != 1 || p.Pipeline().Keys[0].To != "each" {
				t.Errorf("the plan has changed with its file:\n%s", got)
			}
		})
	}
	readers.Wait()
}

func TestExplain(t *testing.T) {
	var all strings.Builder
	for _, graph := range []string{"file -> step -> post -> out", "file -> sum -> upsert", "follow -> fresh -> hourly -> stays -> out"} {
		fmt.Fprintf(&all, "== %s\n%s\n", graph, New(mustParse(t, pipelineText(graph)), RunMode{Place: SingleNode, DataDir: true}).Explain())
	}
	checkGolden(t, "explain.txt", all.String())
}

// An ordered role implies a routing key. weir test must neither apply that key to injected input, nor treat it as a key
// that splits the lines.
func TestImpliedKeys(t *testing.T) {
	p := New(mustParse(t, strings.Replace(pipelineText("file -> each -> fresh -> sort -> out"), "whole", "whole, order: source", 1)+
		"edges: {file -> each: {by: record}}"), RunMode{})
	for role, want := range map[string]bool{"each": true, "fresh": false, "sort": false} {
		if _, _, keyed := p.InjectedInput(role); keyed != want {
			t.Errorf("the input of role %s is keyed: %v, want %v", role, keyed, want)
		}
	}
	if !p.PreservesOrder("sort") || !p.PreservesOrder("out") || p.PreservesOrder("each") {
		t.Error("only the result of the whole program has an order")
	}
}
