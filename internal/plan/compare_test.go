package plan

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/tier"
)

// The files that the cases edit.
const (
	copying = `pipeline: p
graph: in -> pick -> out
roles:
  in:   {tap: {glob: 'in/*.jsonl'}}
  pick: {jq: 'select(.ok)'}
  out:  {sink: {file: out.jsonl}}
`
	totalling = `pipeline: p
graph: in -> pick -> count -> out
roles:
  in:    {tap: {glob: 'in/*.jsonl'}}
  pick:  {jq: 'select(.ok)'}
  count: {aggregate: {by: {user: .user}, into: {n: count}}}
  out:   {sink: {sqlite: {file: o.db, table: t, columns: {user: json:user, n: json:n}, upsert: [user]}}}
`
	following = `pipeline: p
graph: in -> once -> count -> out
roles:
  in:    {tap: {file: app.log, follow: true}}
  once:  {dedupe: {key: .id, within: 1h, time: .time}}
  count: {aggregate: {window: {size: 1m, time: .time, late: 5s}, into: {n: count}}}
  out:   {sink: {file: out.jsonl}}
`
	routing = `pipeline: p
graph: in -> kind -> rest; kind.bad -> out
roles:
  in:   {tap: {file: in.jsonl}}
  kind: {route: {bad: '.bad'}}
  rest: {sink: {file: rest.jsonl}}
  out:  {sink: {file: out.jsonl}}
`
	exporting = `pipeline: p
graph: in -> out
roles:
  in:  {tap: {postgres: {url: 'postgres://ann:one@db/shop', table: orders, cursor: [id]}}}
  out: {sink: {file: out.jsonl}}
`
)

// The ways in which the earlier run may have ended.
type ending int

const (
	finished ending = iota
	stopped         // by Ctrl-C, with all records acked
	killed
	unread // before it had a line
)

func (e ending) progress(b Fingerprint) Progress {
	all := slices.Collect(maps.Keys(b.Roles))
	switch e {
	case finished:
		return Progress{Used: all, Emitted: all}
	case stopped:
		return Progress{Used: all, Pending: all}
	case killed:
		return Progress{Used: all, Pending: all, InFlight: all}
	}
	return Progress{}
}

func basisOf(t *testing.T, path, text string, way RunMode) Fingerprint {
	t.Helper()
	f, err := pipefile.Parse(path, []byte(text), nil, Resolve)
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	b, ok := ParseFingerprint(New(f, way).Fingerprint().Encode())
	if !ok {
		t.Fatal("the basis cannot be read back")
	}
	return b
}

// edited replaces texts, given as pairs of old and new.
func edited(t *testing.T, text string, pairs ...string) string {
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
	summing := strings.Replace(totalling, noUpsert, "", 1)
	lasting := strings.Replace(following, ", within: 1h, time: .time", "", 1)
	lasting = strings.Replace(lasting, ", follow: true", "", 1)
	lasting = strings.Replace(lasting, ", late: 5s", "", 1)
	twoTaps := edited(t, totalling, "graph: ", "graph: more -> count; ", "roles:", "roles:\n  more: {tap: {glob: 'more/*.jsonl'}}")
	apart := edited(t, twoTaps, "more -> count", "more -> rest", "roles:", "roles:\n  rest: {sink: discard}")
	upserting := edited(t, following, "{file: out.jsonl}", "{sqlite: {file: o.db, table: t, columns: {at: json:window_start, n: json:n}, upsert: [at]}}")
	noWindow := []string{"-> count ", "", "  count:", "#"}
	newWindow := []string{"-> out", "-> count -> out", "\n#", "\n  count:"}
	dividing := edited(t, copying, "(.ok)'", "(.ok)', records: line", "jsonl'}", "jsonl'}, records: block")
	series := edited(t, copying, "out.jsonl", "'out-{n}.parquet', columns: {a: string}")
	newSink := []string{"roles:", "roles:\n  also: {sink: {file: also.jsonl}}", "graph: ", "graph: in -> also; "}
	renameTap := []string{"in -> ", "logs -> ", "  in: ", "  logs: "}
	renameCount := []string{"> count", "> peruser", "  count:", "  peruser:"}
	for _, c := range []struct {
		name    string
		file    string
		ended   ending
		edit    []string
		refusal string // "": it continues
		note    string // "": there is none
	}{
		{"nothing", following, killed, nil, "", ""},
		{"tuning", copying, killed, []string{"(.ok)'", "(.ok)', nodes: 3, rate: 5/s"}, "", ""},
		{"wider glob", totalling, finished, []string{"*.jsonl", "*.json*"}, "", ""},
		{"wider glob after a kill", totalling, killed, []string{"*.jsonl", "*.json*"}, "role in has another tap.glob while records are in flight", ""},
		{"same glob, spelled otherwise", totalling, killed, []string{"'in/", "'./in/"}, "", ""},
		{"follow", copying, finished, []string{"jsonl'}", "jsonl', follow: true}"}, "", ""},
		{"filter", totalling, finished, []string{".ok", ".good"}, "", "the new jq of role pick applies only to new input"},
		{"filter after a kill", copying, killed, []string{".ok", ".good"}, "", "the new jq of role pick"},
		{"filter of single lines after a kill", dividing, killed, []string{".ok", ".good"}, "", "warning: role pick has changed while records are in flight"},
		{"route after a kill", routing, killed, []string{"'.bad'", "'.worse'"}, "role kind may now send a line another way", ""},
		{"route", routing, stopped, []string{"'.bad'", "'.worse'"}, "", "the new route"},
		{"new step after a kill", copying, killed, []string{"-> out", "-> more -> out", "roles:", "roles:\n  more: {jq: .}"}, "role more is new while", ""},
		{"new sink", copying, finished, newSink, "", "role also gets only the results of new input"},
		{"new sink after a kill", copying, killed, newSink, "", "role also gets only"},

		{"aggregate", totalling, finished, []string{"n: count", "n: sum(.x)"}, "role count has another aggregate.into, and its state", ""},
		{"aggregate without a line", totalling, unread, []string{"n: count", "n: sum(.x)"}, "", ""},
		{"aggregate whose sums are emitted", summing, finished, []string{"n: count", "n: sum(.x)"}, "", "the new aggregate.into"},
		{"aggregate whose sums wait", summing, stopped, []string{"n: count", "n: sum(.x)"}, "role count has another aggregate.into", ""},
		{"renamed aggregate", totalling, finished, renameCount, "role count is now named peruser", ""},
		{"renamed and changed aggregate", totalling, finished, append(renameCount, "n: count", "n: sum(.x)"), "role peruser is new while role in continues", ""},
		{"renamed aggregate whose sums are emitted", summing, finished, renameCount, "", "warning: role peruser begins empty"},
		{"removed aggregate whose sums wait", summing, stopped, []string{"-> count ", "", "  count:", "#"}, "role count has gone", ""},
		{"upsert after a result", summing, finished, []string{"json:n}", "json:n}" + noUpsert}, "role count has not kept the lines of earlier runs", ""},
		{"upsert before a result", summing, stopped, []string{"json:n}", "json:n}" + noUpsert}, "", "the new sink.sqlite.upsert"},

		{"late", following, killed, []string{"late: 5s", "late: 9s, idle: 1m"}, "", "the new aggregate.window.idle"},
		{"size", following, stopped, []string{"size: 1m", "size: 2m"}, "role count has another aggregate.window.size", ""},
		{"same size, spelled otherwise", following, stopped, []string{"size: 1m", "size: 60s"}, "", "the new aggregate.window.size"},
		{"window that no longer follows", following, stopped, []string{", follow: true", "", ", late: 5s", ""}, "its open windows would be lost", ""},
		{"size of finished windows", lasting, finished, []string{"size: 1m", "size: 2m"}, "", "warning: role count begins empty"},
		{"new live window", edited(t, following, noWindow...), stopped, newWindow, "", "warning: role count begins empty"},
		{"new live window for upsert", edited(t, upserting, noWindow...), stopped, newWindow, "role count is new while role in continues", ""},
		{"late of a live window for upsert", upserting, stopped, []string{"late: 5s", "late: 9s"}, "", "the new aggregate.window.late"},
		{"key of a dedupe", following, stopped, []string{"key: .id", "key: .n"}, "role once has another dedupe.key", ""},
		{"renamed dedupe", following, stopped, []string{"once", "first"}, "role once is now named first", ""},
		{"removed dedupe", following, finished, []string{"-> once ", "", "  once:", "#"}, "", ""},
		{"removed dedupe whose input goes on", following, stopped, []string{"-> once ", "", "  once:", "#"}, "role once has gone before the end", ""},
		{"cut of an endless tap", following, stopped, []string{"true}", "true}, records: line"}, "role in would have records: line instead of block", ""},
		{"cut of a finished tap", copying, finished, []string{"jsonl'}", "jsonl'}, records: line"}, "", ""},
		{"from", following, stopped, []string{"follow: true", "follow: true, from: end"}, "", "warning: role in has a position"},

		{"renamed tap", copying, finished, renameTap, "role logs has taken the place of role in", ""},
		{"renamed tap before a total", totalling, finished, append(renameTap, "*.jsonl", "*.json*"), "role count would have those lines twice", ""},
		{"renamed tap before a dedupe", lasting, stopped, renameTap, "", ""},
		{"renamed tap before a dedupe that forgets", following, stopped, renameTap, "role count would have those lines twice", ""},
		{"renamed tap and aggregate", totalling, finished, slices.Concat(renameTap, renameCount), "", ""},
		{"two taps become one", twoTaps, finished, []string{"more -> count; ", "", "  more:", "#", "'in/*.jsonl", "'*/*.jsonl"}, "role in has taken the place of role more", ""},
		{"one tap becomes two", totalling, finished, []string{"'in/*", "'in/a*", "graph: ", "graph: b -> count; ", "roles:", "roles:\n  b: {tap: {glob: 'in/b*'}}"}, "role b has taken the place of role in", ""},
		{"a tap that has read joins a total", apart, finished, []string{"more -> rest", "more -> rest, count"}, "role count has another input while role more", ""},
		{"column of a series", series, finished, []string{"a: string", "a: string, b: string"}, "", ""},
		{"another tap", copying, finished, append(renameTap, "'in/", "'other/"), "", ""},
		{"renamed sink", copying, finished, []string{"> out", "> end", "  out:", "  end:"}, "role end has taken the place of role out", ""},
		{"another file", copying, finished, []string{"out.jsonl", "new.jsonl"}, "", "role out gets only"},
		{"format", copying, finished, []string{"out.jsonl", "out.jsonl, csv: true"}, "role out has another sink.csv", ""},
		{"renamed pipeline that replaces its file", copying, finished, []string{": p\n", ": q\n"}, "", ""},
		{"renamed pipeline that replaces its rows", totalling, finished, []string{": p\n", ": q\n"}, "", ""},
		{"renamed pipeline that adds rows", summing, finished, []string{": p\n", ": q\n"}, "pipeline p is now named q", ""},
		{"password", exporting, killed, []string{"ann:one", "bob:two", "shop", "shop?sslmode=disable"}, "", ""},
		{"host", exporting, finished, []string{"@db", "@10.0.0.1"}, "role in has another tap.postgres.url", ""},
		{"cursor", exporting, finished, []string{"[id]", "[at]"}, "role in has another tap.postgres.cursor", ""},
		{"another table", exporting, finished, []string{"orders", "users", "[id]", "[at]"}, "", ""},
		{"another host under another name", exporting, finished, append(renameTap, "@db", "@other"), "", ""},
	} {
		for _, way := range []RunMode{{Place: SingleNode, DataDir: true}, {Place: LocalProcesses, DataDir: true}, {}} {
			was := basisOf(t, "/here/p.yaml", c.file, way)
			now := basisOf(t, "/moved/p.yaml", edited(t, c.file, c.edit...), way)
			v := Compare(was, c.ended.progress(was), now)
			notes := strings.Join(v.Notes, "\n")
			if !strings.Contains(v.Refusal, c.refusal) || (v.Refusal == "") != (c.refusal == "") {
				t.Errorf("%s, place %d: got the refusal %q, want %q", c.name, way.Place, v.Refusal, c.refusal)
			}
			if !strings.Contains(notes, c.note) || (notes == "") != (c.note == "") {
				t.Errorf("%s, place %d: got the notes %q, want %q", c.name, way.Place, notes, c.note)
			}
			if v := Compare(was, unread.progress(was), now); v.Refusal != "" || len(v.Notes) > 0 {
				t.Errorf("%s, place %d: without progress, got %q and %q", c.name, way.Place, v.Refusal, v.Notes)
			}
		}
	}
}

// TestCompareMessages has the complete text of rejections: the edit, the harm, and the remedy.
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
	deduping := edited(t, copying, "-> out", "-> once -> out", "roles:", "roles:\n  once: {dedupe: {key: .id}}")
	for _, c := range []struct {
		name      string
		file      string
		ended     ending
		edit      []string
		rejection string // without the last remedy
	}{
		{
			"renamed pipeline that appends", branching, finished, []string{": p\n", ": q\n", "out.jsonl", "out.jsonl, append: true"},
			"pipeline p is now named q, so its input would be read again, and role out would have those lines twice: give it its old name",
		},
		{
			"renamed tap", totalling, finished, []string{"in -> ", "log -> ", "  in: ", "  log: "},
			"role log has taken the place of role in, so its input would be read again, and role count would have those lines twice: " +
				"leave that input to a role named in",
		},
		{
			"renamed sink", branching, finished, []string{", out;", ", log;", "  out:", "  log:"},
			"role log has taken the place of role out, and would replace its file while role in continues: name the sink out",
		},
		{
			"format", branching, finished, []string{"out.jsonl", "out.jsonl, csv: true"},
			"role out has another sink.csv, and would add to output of the old format: undo that edit, write to another place",
		},
		{
			"aggregate", branching, finished, []string{"n: count", "n: sum(.)"},
			"role count has another aggregate.into, and its state was made with the old one: undo that edit",
		},
		{
			"new aggregate for upsert", branching, finished,
			[]string{"-> table", "-> table; in -> late -> table", "roles:", "roles:\n  late: {aggregate: {by: {k: '2'}, into: {n: count}}}"},
			"role late is new while role in continues, so an upsert table would get the result of only a part of the input: undo that edit",
		},
		{
			"key of a dedupe", deduping, finished, []string{"key: .id", "key: .typo"},
			"role once has another dedupe.key, and its state was made with the old one: undo that edit",
		},
		{
			"removed window", windowing, finished, []string{"-> sums ", "", "  sums:", "#", ", follow: true, until: end", "", "windows.txt", "plain.txt"},
			"role sums has gone, and the lines that it has not emitted yet would be lost: put it back",
		},
		{
			"window whose input now ends", windowing, finished, []string{", follow: true, until: end", ""},
			"role sums no longer counts an endless input, and its open windows would be lost: undo that edit",
		},
		{
			"new sink that needs lines", generating, killed,
			[]string{"graph: ", "graph: in -> web; ", "roles:", "roles:\n  web: {sink: {http: 'http://127.0.0.1:1/'}}"},
			"role in would have records: line instead of block, and begin its input again: write records: block there",
		},
	} {
		for _, way := range []RunMode{{Place: SingleNode, DataDir: true}, {Place: LocalProcesses, DataDir: true}, {DataDir: true}} {
			was := basisOf(t, "p.yaml", c.file, way)
			now := basisOf(t, "p.yaml", edited(t, c.file, c.edit...), way)
			if got, want := Compare(was, c.ended.progress(was), now).Refusal, c.rejection+", or start over with --from-start"; got != want {
				t.Errorf("%s, place %d: got the rejection %q, want %q", c.name, way.Place, got, want)
			}
		}
	}
}

// Under weir run, all nodes of a role are one, and these edits mean nothing.
func TestCompareStorage(t *testing.T) {
	way := RunMode{Place: LocalProcesses, DataDir: true}
	with := func(keys string) Fingerprint {
		return basisOf(t, "p.yaml", edited(t, totalling, "{n: count}}", "{n: count}}"+keys), way)
	}
	for _, c := range []struct{ was, now, refusal string }{
		{"", ", nodes: 3", ""},
		{", copies: 1", "", ""},
		{"", ", copies: 1", "role count has its state in shards"},
		{", copies: 1", ", nodes: 2", "role count has its state on one node"},
	} {
		was := with(c.was)
		if v := Compare(was, finished.progress(was), with(c.now)); !strings.HasPrefix(v.Refusal, c.refusal) || (v.Refusal == "") != (c.refusal == "") {
			t.Errorf("from %q to %q: got the refusal %q, want %q", c.was, c.now, v.Refusal, c.refusal)
		}
	}
}

// A tap loses its position when it is removed, so it cannot simply come back.
func TestCompareRemembersRemovedTaps(t *testing.T) {
	way := RunMode{Place: SingleNode, DataDir: true}
	both := basisOf(t, "p.yaml", edited(t, copying, "graph: ", "graph: more -> out; ", "roles:", "roles:\n  more: {tap: {file: more.txt}}"), way)
	stored := both
	for range 2 {
		v := Compare(stored, finished.progress(stored), basisOf(t, "p.yaml", copying, way))
		if v.Refusal != "" {
			t.Fatal(v.Refusal)
		}
		stored = v.Basis
	}
	const want = "role more lost its position when it was removed, so its input would be read again, and role out would have those lines twice: " +
		"keep role more from that input"
	if v := Compare(stored, finished.progress(stored), both); !strings.HasPrefix(v.Refusal, want) {
		t.Errorf("got the refusal %q, want %q", v.Refusal, want)
	}
}

// A dedupe that came late does not know the lines before it, so it does not protect from a second reading of these.
func TestCompareRemembersLateDedupe(t *testing.T) {
	way := RunMode{Place: SingleNode, DataDir: true}
	deduping := edited(t, copying, "-> out", "-> once -> out", "roles:", "roles:\n  once: {dedupe: {key: .id}}")
	first := basisOf(t, "p.yaml", copying, way)
	stored := Compare(first, finished.progress(first), basisOf(t, "p.yaml", deduping, way)).Basis
	renamed := basisOf(t, "p.yaml", edited(t, deduping, "in -> ", "logs -> ", "  in: ", "  logs: "), way)
	if v := Compare(stored, finished.progress(stored), renamed); !strings.Contains(v.Refusal, "role out would have those lines twice") {
		t.Errorf("got the refusal %q, want one of role out", v.Refusal)
	}
}

// A sink continues only a file that its own role has begun, however long ago that was.
func TestCompareRemembersFiles(t *testing.T) {
	way := RunMode{Place: SingleNode, DataDir: true}
	first := basisOf(t, "p.yaml", copying, way)
	stored := Compare(first, finished.progress(first), basisOf(t, "p.yaml", edited(t, copying, "out.jsonl", "other.jsonl"), way)).Basis
	if v := Compare(stored, finished.progress(stored), first); v.Refusal != "" || len(v.Basis.LeftFiles) != 1 {
		t.Errorf("back at the first file, got the refusal %q and the left files %v, want none and one", v.Refusal, v.Basis.LeftFiles)
	}
	renamed := basisOf(t, "p.yaml", edited(t, copying, "> out", "> end", "  out:", "  end:"), way)
	if v := Compare(stored, finished.progress(stored), renamed); !strings.HasPrefix(v.Refusal, "role end has taken the place of role out") {
		t.Errorf("got the refusal %q, want one of role end", v.Refusal)
	}
}

func TestBasisHasNoSecret(t *testing.T) {
	t.Setenv("TOKEN", "hunter2")
	text := edited(t, exporting, "ann:one", "ann:${TOKEN}", "{file: out.jsonl}", "{http: 'http://hooks/${TOKEN}'}")
	run := basisOf(t, "p.yaml", text, RunMode{Place: SingleNode}).Encode()
	standing := basisOf(t, "p.yaml", text, RunMode{}).Encode()
	if strings.Contains(run+standing, "hunter2") {
		t.Errorf("the value of a variable is in %s or %s", run, standing)
	}
	t.Setenv("TOKEN", "other")
	if other := basisOf(t, "p.yaml", text, RunMode{}).Encode(); other != standing {
		t.Errorf("on standing nodes, the basis depends on a variable:\n%s\n%s", standing, other)
	}
}

func TestCheckOwn(t *testing.T) {
	planOf := func(text string) *Plan {
		f, err := pipefile.Parse("p.yaml", []byte(text), nil, Resolve)
		if err != nil {
			t.Fatal(err)
		}
		return New(f, RunMode{DataDir: true})
	}
	logged := planOf(exporting).Pipeline()
	logged.Basis = planOf(exporting).Fingerprint().Encode()
	for _, c := range []struct{ role, old, new, want string }{
		{"in", "ann:one", "ann:two", ""},
		{"in", "[id]", "[at]", "role in has another tap.postgres.cursor"},
		{"out", "[id]", "[at]", ""},
		{"out", "out.jsonl", "out.jsonl, csv: true", "role out has another sink.csv"},
	} {
		err := planOf(edited(t, exporting, c.old, c.new)).CheckLocalFile(logged, c.role)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("role %s with %s: got %v, want %q", c.role, c.new, err, c.want)
		}
	}
}

// A Basis comes from a file or from the network, so Compare must end whatever it holds.
func FuzzBasis(f *testing.F) {
	const loop = `{"pipeline":"p","roles":{"a":{"kind":"tap","from":["b"],"inputs":["file:*]"]},"b":{"kind":"total","keeps":"all","from":["a","x"]}}}`
	f.Add(loop, strings.ReplaceAll(loop, `"a"`, `"c"`))
	f.Add(loop, strings.ReplaceAll(loop, "*]", "}{"))
	f.Fuzz(func(t *testing.T, before, after string) {
		was, _ := ParseFingerprint(before)
		now, _ := ParseFingerprint(after)
		if v := Compare(was, killed.progress(was), now); v.Refusal != "" && !strings.HasSuffix(v.Refusal, "--from-start") {
			t.Errorf("the refusal %q has no remedy", v.Refusal)
		}
	})
}
