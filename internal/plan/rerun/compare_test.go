package rerun

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/tier"
)

// The pipeline files that the test cases edit.
const (
	copyPipeline = `pipeline: p
graph: in -> pick -> out
roles:
  in:   {tap: {glob: 'in/*.jsonl'}}
  pick: {jq: 'select(.ok)'}
  out:  {sink: {file: out.jsonl}}
`
	upsertPipeline = `pipeline: p
graph: in -> pick -> count -> out
roles:
  in:    {tap: {glob: 'in/*.jsonl'}}
  pick:  {jq: 'select(.ok)'}
  count: {aggregate: {by: {user: .user}, into: {n: count}}}
  out:   {sink: {sqlite: {file: o.db, table: t, columns: {user: json:user, n: json:n}, upsert: [user]}}}
`
	liveWindowPipeline = `pipeline: p
graph: in -> once -> count -> out
roles:
  in:    {tap: {file: app.log, follow: true}}
  once:  {dedupe: {key: .id, within: 1h, time: .time}}
  count: {aggregate: {window: {size: 1m, time: .time, late: 5s}, into: {n: count}}}
  out:   {sink: {file: out.jsonl}}
`
	routePipeline = `pipeline: p
graph: in -> kind -> rest; kind.bad -> out
roles:
  in:   {tap: {file: in.jsonl}}
  kind: {route: {bad: '.bad'}}
  rest: {sink: {file: rest.jsonl}}
  out:  {sink: {file: out.jsonl}}
`
	postgresPipeline = `pipeline: p
graph: in -> out
roles:
  in:  {tap: {postgres: {url: 'postgres://ann:one@db/shop', table: orders, cursor: [id]}}}
  out: {sink: {file: out.jsonl}}
`
)

// A runOutcome is how the run before the edit ended.
type runOutcome int

const (
	finished runOutcome = iota
	stopped             // by Ctrl-C, with all records acked
	killed
	noInputRead // before it read any line
)

// progress returns the Progress of all roles after a run with this outcome.
func (o runOutcome) progress(f Fingerprint) Progress {
	all := slices.Collect(maps.Keys(f.Roles))
	switch o {
	case finished:
		return Progress{Used: all, Emitted: all}
	case stopped:
		return Progress{Used: all, Pending: all}
	case killed:
		return Progress{Used: all, Pending: all, InFlight: all}
	}
	return Progress{}
}

// fingerprintOf returns the fingerprint of a pipeline file, after a round trip through its stored form.
func fingerprintOf(t *testing.T, path, text string, runMode plan.RunMode) Fingerprint {
	t.Helper()
	f, err := pipefile.Parse(path, []byte(text), nil, plan.Resolve)
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	b, ok := ParseFingerprint(FingerprintOf(plan.New(f, runMode)).Encode())
	if !ok {
		t.Fatal("the basis cannot be read back")
	}
	return b
}

// applyEdits replaces strings in text. pairs alternates old and new strings, and each old string must occur.
func applyEdits(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		if !strings.Contains(text, pair[0]) {
			t.Fatalf("the file lacks %q", pair[0])
		}
		text = strings.ReplaceAll(text, pair[0], pair[1])
	}
	return text
}

func TestCompare(t *testing.T) {
	tier.Slow(t)
	const noUpsert = ", upsert: [user]"
	summing := strings.Replace(upsertPipeline, noUpsert, "", 1)
	boundedDedupe := strings.Replace(liveWindowPipeline, ", within: 1h, time: .time", "", 1)
	boundedDedupe = strings.Replace(boundedDedupe, ", follow: true", "", 1)
	boundedDedupe = strings.Replace(boundedDedupe, ", late: 5s", "", 1)
	twoTaps := applyEdits(t, upsertPipeline, "graph: ", "graph: more -> count; ", "roles:", "roles:\n  more: {tap: {glob: 'more/*.jsonl'}}")
	separateTaps := applyEdits(t, twoTaps, "more -> count", "more -> rest", "roles:", "roles:\n  rest: {sink: discard}")
	upserting := applyEdits(t, liveWindowPipeline, "{file: out.jsonl}", "{sqlite: {file: o.db, table: t, columns: {at: json:window_start, n: json:n}, upsert: [at]}}")
	noWindow := []string{"-> count ", "", "  count:", "#"}
	newWindow := []string{"-> out", "-> count -> out", "\n#", "\n  count:"}
	dividing := applyEdits(t, copyPipeline, "(.ok)'", "(.ok)', records: line", "jsonl'}", "jsonl'}, records: block")
	series := applyEdits(t, copyPipeline, "out.jsonl", "'out-{n}.parquet', columns: {a: string}")
	newSink := []string{"roles:", "roles:\n  also: {sink: {file: also.jsonl}}", "graph: ", "graph: in -> also; "}
	renameTap := []string{"in -> ", "logs -> ", "  in: ", "  logs: "}
	renameCount := []string{"> count", "> peruser", "  count:", "  peruser:"}
	for _, c := range []struct {
		name      string
		file      string
		ended     runOutcome
		edit      []string
		rejection string // "" if the pipeline can continue
		notice    string // "" if no notice is expected
	}{
		{"nothing", liveWindowPipeline, killed, nil, "", ""},
		{"tuning", copyPipeline, killed, []string{"(.ok)'", "(.ok)', nodes: 3, rate: 5/s"}, "", ""},
		{"wider glob", upsertPipeline, finished, []string{"*.jsonl", "*.json*"}, "", ""},
		{"wider glob after a kill", upsertPipeline, killed, []string{"*.jsonl", "*.json*"}, "role in has a different tap.glob while records are in flight", ""},
		{"same glob, spelled otherwise", upsertPipeline, killed, []string{"'in/", "'./in/"}, "", ""},
		{"follow", copyPipeline, finished, []string{"jsonl'}", "jsonl', follow: true}"}, "", ""},
		{"filter", upsertPipeline, finished, []string{".ok", ".good"}, "", "the new jq of role pick applies only to new input"},
		{"filter after a kill", copyPipeline, killed, []string{".ok", ".good"}, "", "the new jq of role pick"},
		{"filter of single lines after a kill", dividing, killed, []string{".ok", ".good"}, "", "warning: role pick has changed while records are in flight"},
		{"route after a kill", routePipeline, killed, []string{"'.bad'", "'.worse'"}, "role kind may now route a line differently", ""},
		{"route", routePipeline, stopped, []string{"'.bad'", "'.worse'"}, "", "the new route"},
		{"new step after a kill", copyPipeline, killed, []string{"-> out", "-> more -> out", "roles:", "roles:\n  more: {jq: .}"}, "role more is new while", ""},
		{"new sink", copyPipeline, finished, newSink, "", "role also gets only the results of new input"},
		{"new sink after a kill", copyPipeline, killed, newSink, "", "role also gets only"},

		{"aggregate", upsertPipeline, finished, []string{"n: count", "n: sum(.x)"}, "role count has a different aggregate.into, and its state", ""},
		{"aggregate without a line", upsertPipeline, noInputRead, []string{"n: count", "n: sum(.x)"}, "", ""},
		{"aggregate whose sums are emitted", summing, finished, []string{"n: count", "n: sum(.x)"}, "", "the new aggregate.into"},
		{"aggregate whose sums wait", summing, stopped, []string{"n: count", "n: sum(.x)"}, "role count has a different aggregate.into", ""},
		{"renamed aggregate", upsertPipeline, finished, renameCount, "role count was renamed to peruser", ""},
		{"renamed and changed aggregate", upsertPipeline, finished, append(renameCount, "n: count", "n: sum(.x)"), "role peruser is new while role in continues", ""},
		{"renamed aggregate whose sums are emitted", summing, finished, renameCount, "", "warning: role peruser starts with empty"},
		{"removed aggregate whose sums wait", summing, stopped, []string{"-> count ", "", "  count:", "#"}, "role count was removed", ""},
		{"upsert after a result", summing, finished, []string{"json:n}", "json:n}" + noUpsert}, "role count has not kept the lines of earlier runs", ""},
		{"upsert before a result", summing, stopped, []string{"json:n}", "json:n}" + noUpsert}, "", "the new sink.sqlite.upsert"},

		{"late", liveWindowPipeline, killed, []string{"late: 5s", "late: 9s, idle: 1m"}, "", "the new aggregate.window.idle"},
		{"size", liveWindowPipeline, stopped, []string{"size: 1m", "size: 2m"}, "role count has a different aggregate.window.size", ""},
		{"same size, spelled otherwise", liveWindowPipeline, stopped, []string{"size: 1m", "size: 60s"}, "", "the new aggregate.window.size"},
		{"window that no longer follows", liveWindowPipeline, stopped, []string{", follow: true", "", ", late: 5s", ""}, "its open windows would be lost", ""},
		{"size of finished windows", boundedDedupe, finished, []string{"size: 1m", "size: 2m"}, "", "warning: role count starts with empty"},
		{"new live window", applyEdits(t, liveWindowPipeline, noWindow...), stopped, newWindow, "", "warning: role count starts with empty"},
		{"new live window for upsert", applyEdits(t, upserting, noWindow...), stopped, newWindow, "role count is new while role in continues", ""},
		{"late of a live window for upsert", upserting, stopped, []string{"late: 5s", "late: 9s"}, "", "the new aggregate.window.late"},
		{"key of a dedupe", liveWindowPipeline, stopped, []string{"key: .id", "key: .n"}, "role once has a different dedupe.key", ""},
		{"renamed dedupe", liveWindowPipeline, stopped, []string{"once", "first"}, "role once was renamed to first", ""},
		{"removed dedupe", liveWindowPipeline, finished, []string{"-> once ", "", "  once:", "#"}, "", ""},
		{"removed dedupe whose input goes on", liveWindowPipeline, stopped, []string{"-> once ", "", "  once:", "#"}, "role once was removed before the end", ""},
		{"cut of an endless tap", liveWindowPipeline, stopped, []string{"true}", "true}, records: line"}, "role in would have records: line instead of block", ""},
		{"cut of a finished tap", copyPipeline, finished, []string{"jsonl'}", "jsonl'}, records: line"}, "", ""},
		{"from", liveWindowPipeline, stopped, []string{"follow: true", "follow: true, from: end"}, "", "warning: role in has a position"},

		{"renamed tap", copyPipeline, finished, renameTap, "role logs has replaced role in", ""},
		{"renamed tap before a total", upsertPipeline, finished, append(renameTap, "*.jsonl", "*.json*"), "role count would have those lines twice", ""},
		{"renamed tap before a dedupe", boundedDedupe, stopped, renameTap, "", ""},
		{"renamed tap before a dedupe that forgets", liveWindowPipeline, stopped, renameTap, "role count would have those lines twice", ""},
		{"renamed tap and aggregate", upsertPipeline, finished, slices.Concat(renameTap, renameCount), "", ""},
		{"two taps become one", twoTaps, finished, []string{"more -> count; ", "", "  more:", "#", "'in/*.jsonl", "'*/*.jsonl"}, "role in has replaced role more", ""},
		{"one tap becomes two", upsertPipeline, finished, []string{"'in/*", "'in/a*", "graph: ", "graph: b -> count; ", "roles:", "roles:\n  b: {tap: {glob: 'in/b*'}}"}, "role b has replaced role in", ""},
		{"a tap that has read joins a total", separateTaps, finished, []string{"more -> rest", "more -> rest, count"}, "role count has a different input while role more", ""},
		{"column of a series", series, finished, []string{"a: string", "a: string, b: string"}, "", ""},
		{"another tap", copyPipeline, finished, append(renameTap, "'in/", "'other/"), "", ""},
		{"renamed sink", copyPipeline, finished, []string{"> out", "> end", "  out:", "  end:"}, "role end has replaced role out", ""},
		{"another file", copyPipeline, finished, []string{"out.jsonl", "new.jsonl"}, "", "role out gets only"},
		{"format", copyPipeline, finished, []string{"out.jsonl", "out.jsonl, csv: true"}, "role out has a different sink.csv", ""},
		{"renamed pipeline that replaces its file", copyPipeline, finished, []string{": p\n", ": q\n"}, "", ""},
		{"renamed pipeline that replaces its rows", upsertPipeline, finished, []string{": p\n", ": q\n"}, "", ""},
		{"renamed pipeline that adds rows", summing, finished, []string{": p\n", ": q\n"}, "pipeline p is now named q", ""},
		{"password", postgresPipeline, killed, []string{"ann:one", "bob:two", "shop", "shop?sslmode=disable"}, "", ""},
		{"host", postgresPipeline, finished, []string{"@db", "@10.0.0.1"}, "role in has a different tap.postgres.url", ""},
		{"cursor", postgresPipeline, finished, []string{"[id]", "[at]"}, "role in has a different tap.postgres.cursor", ""},
		{"another table", postgresPipeline, finished, []string{"orders", "users", "[id]", "[at]"}, "", ""},
		{"another host under another name", postgresPipeline, finished, append(renameTap, "@db", "@other"), "", ""},
	} {
		for _, runMode := range []plan.RunMode{{Place: plan.SingleNode, DataDir: true}, {Place: plan.LocalProcesses, DataDir: true}, {}} {
			oldPlan := fingerprintOf(t, "/here/p.yaml", c.file, runMode)
			newPlan := fingerprintOf(t, "/moved/p.yaml", applyEdits(t, c.file, c.edit...), runMode)
			v := Compare(oldPlan, c.ended.progress(oldPlan), newPlan)
			notices := strings.Join(noteTexts(v.Notes), "\n")
			if !strings.Contains(v.Rejection.String(), c.rejection) || (v.Rejection.String() == "") != (c.rejection == "") {
				t.Errorf("%s, place %d: got the refusal %q, want %q", c.name, runMode.Place, v.Rejection.String(), c.rejection)
			}
			if !strings.Contains(notices, c.notice) || (notices == "") != (c.notice == "") {
				t.Errorf("%s, place %d: got the notes %q, want %q", c.name, runMode.Place, notices, c.notice)
			}
			if v := Compare(oldPlan, noInputRead.progress(oldPlan), newPlan); v.Rejection.String() != "" || len(v.Notes) > 0 {
				t.Errorf("%s, place %d: without progress, got %q and %q", c.name, runMode.Place, v.Rejection.String(), v.Notes)
			}
		}
	}
}

// TestCompareMessages checks the complete text of rejections: the edit, the harm, and the remedy.
func TestCompareMessages(t *testing.T) {
	const (
		branching = `pipeline: p
graph: in -> wrap -> count, out; count -> table
roles:
  in:    {tap: {file: in.txt}}
  wrap:  {jq: '{i: .}'}
  count: {aggregate: {by: {k: '1'}, into: {n: count}}}
  table: {sink: {sqlite: {file: t.db, table: t, columns: {k: json:k, n: json:n}, upsert: [k]}}}
  out:   {sink: {file: out.jsonl}}
`
		windowing = `pipeline: p
graph: in -> sums -> out
roles:
  in:   {tap: {file: in.txt, follow: true, until: end}}
  sums: {aggregate: {window: {size: 10s, time: .}, into: {n: count}}}
  out:  {sink: {file: windows.txt}}
`
		generating = `pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {generate: {rate: 20}}}
  work: {exec: [cat]}
  out:  {sink: discard}
`
	)
	deduping := applyEdits(t, copyPipeline, "-> out", "-> once -> out", "roles:", "roles:\n  once: {dedupe: {key: .id}}")
	for _, c := range []struct {
		name      string
		file      string
		ended     runOutcome
		edit      []string
		rejection string // without the final --from-start remedy
	}{
		{
			"renamed pipeline that appends", branching, finished, []string{": p\n", ": q\n", "out.jsonl", "out.jsonl, append: true"},
			"pipeline p is now named q, so its input would be read again, and role out would have those lines twice: give it its old name",
		},
		{
			"renamed tap", upsertPipeline, finished, []string{"in -> ", "log -> ", "  in: ", "  log: "},
			"role log has replaced role in, so its input would be read again, and role count would have those lines twice: " +
				"leave that input to a role named in",
		},
		{
			"renamed sink", branching, finished, []string{", out;", ", log;", "  out:", "  log:"},
			"role log has replaced role out, and would replace its file while role in continues: name the sink out",
		},
		{
			"format", branching, finished, []string{"out.jsonl", "out.jsonl, csv: true"},
			"role out has a different sink.csv, and would add to output of the old format: undo that edit, write to another location",
		},
		{
			"aggregate", branching, finished, []string{"n: count", "n: sum(.)"},
			"role count has a different aggregate.into, and its state was built with the old one: undo that edit",
		},
		{
			"new aggregate for upsert", branching, finished,
			[]string{"-> table", "-> table; in -> late -> table", "roles:", "roles:\n  late: {aggregate: {by: {k: '2'}, into: {n: count}}}"},
			"role late is new while role in continues, so an upsert table would get the result of only a part of the input: undo that edit",
		},
		{
			"key of a dedupe", deduping, finished, []string{"key: .id", "key: .typo"},
			"role once has a different dedupe.key, and its state was built with the old one: undo that edit",
		},
		{
			"removed window", windowing, finished, []string{"-> sums ", "", "  sums:", "#", ", follow: true, until: end", "", "windows.txt", "plain.txt"},
			"role sums was removed, and the lines that it has not emitted yet would be lost: put it back",
		},
		{
			"window whose input now ends", windowing, finished, []string{", follow: true, until: end", ""},
			"role sums no longer aggregates an unbounded input, and its open windows would be lost: undo that edit",
		},
		{
			"new sink that needs lines", generating, killed,
			[]string{"graph: ", "graph: in -> web; ", "roles:", "roles:\n  web: {sink: {http: 'http://127.0.0.1:1/'}}"},
			"role in would have records: line instead of block, and read its input again: write records: block there",
		},
	} {
		for _, runMode := range []plan.RunMode{{Place: plan.SingleNode, DataDir: true}, {Place: plan.LocalProcesses, DataDir: true}, {DataDir: true}} {
			oldPlan := fingerprintOf(t, "p.yaml", c.file, runMode)
			newPlan := fingerprintOf(t, "p.yaml", applyEdits(t, c.file, c.edit...), runMode)
			if got, want := Compare(oldPlan, c.ended.progress(oldPlan), newPlan).Rejection.String(), c.rejection+", or start over with --from-start"; got != want {
				t.Errorf("%s, place %d: got the rejection %q, want %q", c.name, runMode.Place, got, want)
			}
		}
	}
}

// The test uses local processes, because weir run has a single node for each role, so these edits have no effect there.
func TestCompareRejectsMovedState(t *testing.T) {
	runMode := plan.RunMode{Place: plan.LocalProcesses, DataDir: true}
	withKeys := func(keys string) Fingerprint {
		return fingerprintOf(t, "p.yaml", applyEdits(t, upsertPipeline, "{n: count}}", "{n: count}}"+keys), runMode)
	}
	for _, c := range []struct{ oldKeys, newKeys, rejection string }{
		{"", ", nodes: 3", ""},
		{", copies: 1", "", ""},
		{"", ", copies: 1", "role count has its state in shards"},
		{", copies: 1", ", nodes: 2", "role count has its state on one node"},
	} {
		oldPlan := withKeys(c.oldKeys)
		if v := Compare(oldPlan, finished.progress(oldPlan), withKeys(c.newKeys)); !strings.HasPrefix(v.Rejection.String(), c.rejection) || (v.Rejection.String() == "") != (c.rejection == "") {
			t.Errorf("from %q to %q: got the refusal %q, want %q", c.oldKeys, c.newKeys, v.Rejection.String(), c.rejection)
		}
	}
}

// A tap loses its position when it is removed, so adding it back would read its input twice.
func TestCompareRemembersRemovedTaps(t *testing.T) {
	runMode := plan.RunMode{Place: plan.SingleNode, DataDir: true}
	both := fingerprintOf(t, "p.yaml", applyEdits(t, copyPipeline, "graph: ", "graph: more -> out; ", "roles:", "roles:\n  more: {tap: {file: more.txt}}"), runMode)
	stored := both
	for range 2 {
		v := Compare(stored, finished.progress(stored), fingerprintOf(t, "p.yaml", copyPipeline, runMode))
		if v.Rejection.String() != "" {
			t.Fatal(v.Rejection.String())
		}
		stored = v.PlanFingerprint
	}
	const want = "role more lost its position when it was removed, so its input would be read again, and role out would have those lines twice: " +
		"keep role more from that input"
	if v := Compare(stored, finished.progress(stored), both); !strings.HasPrefix(v.Rejection.String(), want) {
		t.Errorf("got the refusal %q, want %q", v.Rejection.String(), want)
	}
}

// A dedupe that was added later lacks the keys of earlier lines, so it does not protect against rereading them.
func TestCompareRemembersLateDedupe(t *testing.T) {
	runMode := plan.RunMode{Place: plan.SingleNode, DataDir: true}
	deduping := applyEdits(t, copyPipeline, "-> out", "-> once -> out", "roles:", "roles:\n  once: {dedupe: {key: .id}}")
	first := fingerprintOf(t, "p.yaml", copyPipeline, runMode)
	stored := Compare(first, finished.progress(first), fingerprintOf(t, "p.yaml", deduping, runMode)).PlanFingerprint
	renamed := fingerprintOf(t, "p.yaml", applyEdits(t, deduping, "in -> ", "logs -> ", "  in: ", "  logs: "), runMode)
	if v := Compare(stored, finished.progress(stored), renamed); !strings.Contains(v.Rejection.String(), "role out would have those lines twice") {
		t.Errorf("got the refusal %q, want one of role out", v.Rejection.String())
	}
}

// A sink appends only to a file that the same role created, even if that was several edits ago.
func TestCompareRemembersFiles(t *testing.T) {
	runMode := plan.RunMode{Place: plan.SingleNode, DataDir: true}
	first := fingerprintOf(t, "p.yaml", copyPipeline, runMode)
	stored := Compare(first, finished.progress(first), fingerprintOf(t, "p.yaml", applyEdits(t, copyPipeline, "out.jsonl", "other.jsonl"), runMode)).PlanFingerprint
	if v := Compare(stored, finished.progress(stored), first); v.Rejection.String() != "" || len(v.PlanFingerprint.LeftFiles) != 1 {
		t.Errorf("back at the first file, got the refusal %q and the left files %v, want none and one", v.Rejection.String(), v.PlanFingerprint.LeftFiles)
	}
	renamed := fingerprintOf(t, "p.yaml", applyEdits(t, copyPipeline, "> out", "> end", "  out:", "  end:"), runMode)
	if v := Compare(stored, finished.progress(stored), renamed); !strings.HasPrefix(v.Rejection.String(), "role end has replaced role out") {
		t.Errorf("got the refusal %q, want one of role end", v.Rejection.String())
	}
}

func TestFingerprintContainsNoSecrets(t *testing.T) {
	t.Setenv("TOKEN", "hunter2")
	text := applyEdits(t, postgresPipeline, "ann:one", "ann:${TOKEN}", "{file: out.jsonl}", "{http: 'http://hooks/${TOKEN}'}")
	run := fingerprintOf(t, "p.yaml", text, plan.RunMode{Place: plan.SingleNode}).Encode()
	longRunning := fingerprintOf(t, "p.yaml", text, plan.RunMode{}).Encode()
	if strings.Contains(run+longRunning, "hunter2") {
		t.Errorf("the value of a variable is in %s or %s", run, longRunning)
	}
	t.Setenv("TOKEN", "other")
	if other := fingerprintOf(t, "p.yaml", text, plan.RunMode{}).Encode(); other != longRunning {
		t.Errorf("on standing nodes, the basis depends on a variable:\n%s\n%s", longRunning, other)
	}
}

func TestCheckLocalFileRejectsUnappliedEdits(t *testing.T) {
	planOf := func(text string) *plan.Plan {
		f, err := pipefile.Parse("p.yaml", []byte(text), nil, plan.Resolve)
		if err != nil {
			t.Fatal(err)
		}
		return plan.New(f, plan.RunMode{DataDir: true})
	}
	logged := planOf(postgresPipeline).Pipeline()
	logged.PlanFingerprint = FingerprintOf(planOf(postgresPipeline)).Encode()
	for _, c := range []struct{ role, old, new, want string }{
		{"in", "ann:one", "ann:two", ""},
		{"in", "[id]", "[at]", "role in has a different tap.postgres.cursor"},
		{"out", "[id]", "[at]", ""},
		{"out", "out.jsonl", "out.jsonl, csv: true", "role out has a different sink.csv"},
	} {
		err := CheckLocalFile(planOf(applyEdits(t, postgresPipeline, c.old, c.new)), logged, c.role)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("role %s with %s: got %v, want %q", c.role, c.new, err, c.want)
		}
	}
}

// A Fingerprint is read from a file or from the network, so Compare must terminate whatever it contains.
func FuzzBasis(f *testing.F) {
	const loop = `{"pipeline":"p","roles":{"a":{"kind":"tap","from":["b"],"inputs":["file:*]"]},"b":{"kind":"total","keeps":"all","from":["a","x"]}}}`
	f.Add(loop, strings.ReplaceAll(loop, `"a"`, `"c"`))
	f.Add(loop, strings.ReplaceAll(loop, "*]", "}{"))
	f.Fuzz(func(t *testing.T, before, after string) {
		oldPlan, _ := ParseFingerprint(before)
		newPlan, _ := ParseFingerprint(after)
		if v := Compare(oldPlan, killed.progress(oldPlan), newPlan); v.Rejection.String() != "" && !strings.HasSuffix(v.Rejection.String(), "--from-start") {
			t.Errorf("the refusal %q has no remedy", v.Rejection.String())
		}
	})
}

func TestCheckFramingReportsBrokenOrder(t *testing.T) {
	noRejoin := applyEdits(t, routePipeline, "rest.jsonl}", "rest.jsonl}, order: source", "bad -> out", "bad -> a -> out", "roles:", "roles:\n  a: {jq: .a}")
	withRejoin := applyEdits(t, noRejoin, "-> out", "-> rest", "  out:", "#")
	for _, tc := range []struct{ oldFile, newFile, framing, want string }{
		{withRejoin, withRejoin, plan.Lines, ""},
		{noRejoin, withRejoin, plan.Lines, ""},
		{noRejoin, noRejoin, plan.Blocks, ""},
		{"", withRejoin, plan.Blocks, "warning"},
		{withRejoin, withRejoin, plan.Blocks, "warning"},
		{noRejoin, withRejoin, plan.Blocks, "refusal"},
		{"", applyEdits(t, withRejoin, "in.jsonl}", "in.jsonl}, records: line"), plan.Blocks, ""},
	} {
		var oldPlan Fingerprint
		if tc.oldFile != "" {
			oldPlan = fingerprintOf(t, "p.yaml", tc.oldFile, plan.RunMode{})
		}
		v := CompareResult{PlanFingerprint: fingerprintOf(t, "p.yaml", tc.newFile, plan.RunMode{})}.checkFraming(oldPlan, func(string) string { return tc.framing })
		got := ""
		switch {
		case v.Rejection.String() != "":
			got = "refusal"
		case len(v.Notes) > 0:
			got = "warning"
		}
		if got != tc.want {
			t.Errorf("from %q to %q with %s: got %q, want %q", tc.oldFile, tc.newFile, tc.framing, got, tc.want)
		}
	}
}
