package sim

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/simmodel"
	"weir/internal/tier"
	"weir/node"
	"weir/node/spec"
	"weir/sim/check"
	"weir/stream"
)

const (
	orderedSink = "{file: out.jsonl}, order: source"
	splitWork   = "{jq: ., send: split}"
)

// realCase is a pipeline in -> work -> out on three nodes, and what happens to it.
type realCase struct {
	tap, work, sink string // "" = a file, a jq step, a file
	steps           string
	twin            bool // The sink twin is beside out.
}

func (c realCase) scenario(t *testing.T) (Scenario, error) {
	t.Helper()
	text := "pipeline: p\ngraph: in -> work -> out\nroles:\n" +
		"  in: {tap: " + cmp.Or(c.tap, "{file: in.jsonl}") + "}\n" +
		"  work: " + cmp.Or(c.work, "{jq: 'select(.n > 1)'}") + "\n" +
		"  out: {sink: " + cmp.Or(c.sink, "{file: out.jsonl}") + "}\n"
	nodes := "node a roles in\nnode b roles work\nnode c roles out\n"
	if c.twin {
		text = strings.Replace(text, "-> out", "-> out, twin", 1) + "  twin: {sink: {file: twin.jsonl}}\n"
		nodes += "node d roles twin\n"
	}
	f, err := spec.Parse(filepath.Join(t.TempDir(), "p.yaml"), []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	sample := simmodel.Sample{Text: []byte(`{"n":1}` + "\n" + `{"n":2}` + "\n" + `{"n":3}` + "\n")}
	p, err := simmodel.New(t.Context(), f, simmodel.Options{Samples: map[string][]simmodel.Sample{"in": {sample}}, Programs: true})
	if err != nil {
		t.Fatal(err)
	}
	return ParseScenario("test", nodes+"rate 30\nlength 8s\n"+c.steps, RealShape(p))
}

func (c realCase) run(t *testing.T, plant func(*member, *node.Config)) *Result {
	t.Helper()
	s, err := c.scenario(t)
	if err != nil {
		t.Fatal(err)
	}
	return Run(Config{Scenario: s, Seed: 1, plant: plant})
}

// TestRealFlaws tells each flawed pipeline from its mended form.
func TestRealFlaws(t *testing.T) {
	tier.Slow(t)
	const sum = "{aggregate: {by: {n: .n}, into: {lines: count}}}"
	restart := func(node string) string { return "disks\nat 5s kill " + node + " for 1s" }
	for name, c := range map[string]struct {
		realCase
		finding string // a pattern for the only one; "" = the run is exact
	}{
		"clock":              {realCase{work: "{jq: '.at = now'}", steps: restart("b")}, "role work is not deterministic.*: 240 lines changed;"},
		"clock, table":       {realCase{work: "{jq: '.at = now'}", sink: "{sqlite: {file: t.db, table: t}}", steps: restart("c") + "\nat 5s kill b for 1s"}, ": 240 lines changed;"},
		"year":               {realCase{work: `{jq: '.at = (now | strftime("%Y"))'}`}, "role work is not deterministic.*2001.*2000"},
		"no clock":           {realCase{steps: restart("b")}, ""},
		"stdin":              {realCase{tap: "stdin", steps: restart("a")}, "role in reads stdin.* lines lost"},
		"file":               {realCase{steps: restart("a")}, ""},
		"file, for good":     {realCase{steps: "disks\nat 5s kill a"}, "role in has input that only its lost node sees: 60 lines waiting"},
		"put, for good":      {realCase{tap: "put", steps: "disks\nat 5s kill a"}, "role in gives new IDs.*: 4 lines repeated"},
		"sums in memory":     {realCase{work: sum, steps: "at 5s kill b for 1s"}, "role work loses its state.*--data-dir"},
		"sums, for good":     {realCase{work: sum, steps: "at 5s kill b"}, "role work loses its state.*--data-dir.*outlives the machine"},
		"order":              {realCase{sink: orderedSink, steps: restart("b") + "\nat 7s kill a for 500ms"}, ""},
		"sums on disk":       {realCase{work: sum, steps: restart("b")}, ""},
		"stdout":             {realCase{sink: "stdout", steps: restart("c")}, "role out writes again.*: 4 lines repeated"},
		"file sink":          {realCase{steps: restart("c")}, ""},
		"table":              {realCase{sink: "{postgres: {url: '${NO_SUCH_URL}', table: t}}", steps: restart("c")}, ""},
		"program":            {realCase{work: "{exec: [grep, '2']}", steps: restart("b")}, ""},
		"program that stays": {realCase{work: "{exec: [cat], mode: line}", steps: restart("b")}, ""},
		"whole program":      {realCase{work: "{sh: 'sort | uniq -c', mode: whole}", steps: restart("b")}, ""},
		"program's pid":      {realCase{work: `{sh: 'sed "s/^/$$/"'}`}, "role work is not deterministic"},
		"whole pid":          {realCase{work: `{sh: 'echo $$', mode: whole}`}, "role work is not deterministic"},
	} {
		t.Run(name, func(t *testing.T) {
			res := c.run(t, nil)
			if !res.Held() {
				t.Fatalf("%v, %v", res.Err, res.Violations)
			}
			o := res.Outcome
			switch {
			case o.Compared == 0:
				t.Error("no line was compared")
			case c.finding == "":
				if res.Verdict() != VerdictExact || o.Counts != (simmodel.Counts{}) || res.Acked != 240 {
					t.Errorf("%d lines acked, %v, findings %v; want an exact run", res.Acked, o.Counts, o.Findings)
				}
			case res.Verdict() != VerdictAllowed || len(o.Findings) != 1 || !regexp.MustCompile(c.finding).MatchString(o.Findings[0].String()):
				t.Errorf("findings %v, want %s", o.Findings, c.finding)
			}
		})
	}
}

// faultySink changes what a sink is given.
type faultySink struct {
	stream.Sink
	change func(stream.Record) []stream.Record
}

func (s faultySink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	var changed []stream.Record
	for _, r := range records {
		if r.ID.Seq == 7 {
			changed = append(changed, s.change(r)...)
		} else {
			changed = append(changed, r)
		}
	}
	return s.Sink.Write(ctx, changed, seen)
}

// TestRealViolations plants bugs, for which the losses that a stdin tap may have are no excuse.
func TestRealViolations(t *testing.T) {
	tier.Slow(t)
	for want, change := range map[string]func(stream.Record) []stream.Record{
		"4 lines lost":     func(stream.Record) []stream.Record { return nil },
		"4 lines repeated": func(r stream.Record) []stream.Record { return []stream.Record{r, r} },
		"4 lines changed": func(r stream.Record) []stream.Record {
			r.Body = bytes.ToUpper(r.Body)
			return []stream.Record{r}
		},
	} {
		res := realCase{tap: "stdin", steps: "disks\nat 5s kill a for 1s"}.run(t, func(m *member, cfg *node.Config) {
			if m.name == "c" {
				cfg.Roles[0].Sink = faultySink{cfg.Roles[0].Sink, change}
			}
		})
		found := slices.ContainsFunc(res.Violations, func(v check.Violation) bool { return strings.HasPrefix(v.Text, want) && len(v.Part) > 0 })
		if res.Verdict() != VerdictViolated || !found {
			t.Errorf("%v, %v; want %s, with the record's path", res.Err, res.Violations, want)
		}
	}
}

// TestRealPromises plants bugs that only some settings forbid, or that a setting might seem to excuse.
func TestRealPromises(t *testing.T) {
	tier.Slow(t)
	reverse := func(r stream.Record) []stream.Record {
		lines := bytes.Split(r.Body, []byte("\n"))
		slices.Reverse(lines)
		r.Body = bytes.Join(lines, []byte("\n"))
		return []stream.Record{r}
	}
	overtake := func(r stream.Record) []stream.Record {
		next := r // All blocks have the same lines.
		next.ID.Seq++
		return []stream.Record{next, r}
	}
	for name, c := range map[string]struct {
		realCase
		change func(stream.Record) []stream.Record
		want   string // how the first violation begins; "" = there is none
	}{
		"no order":           {realCase{}, reverse, ""},
		"order of lines":     {realCase{sink: orderedSink}, reverse, "4 lines out of order"},
		"order of records":   {realCase{sink: orderedSink}, overtake, "4 lines out of order"},
		"loss after a split": {realCase{work: splitWork, twin: true}, func(stream.Record) []stream.Record { return nil }, "6 lines lost"},
	} {
		res := c.run(t, func(_ *member, cfg *node.Config) {
			if sink := cfg.Roles[0].Sink; sink != nil {
				cfg.Roles[0].Sink = faultySink{sink, c.change}
			}
		})
		if res.Err != nil || res.Held() != (c.want == "") || !res.Held() && !strings.HasPrefix(res.Violations[0].Text, c.want) {
			t.Errorf("%s: %v, %v; want %q", name, res.Err, res.Violations, c.want)
		}
	}
}

func TestRealRefusals(t *testing.T) {
	for _, line := range []string{"at 3s rerun", "size 1KiB", "role work fails 1%"} {
		if _, err := (realCase{steps: line}).scenario(t); err == nil || !regexp.MustCompile("line 6: .* is for synthetic work").MatchString(err.Error()) {
			t.Errorf("%s: %v", line, err)
		}
	}
	if res := (realCase{work: "{sh: 'exit 3', mode: whole}"}).run(t, nil); !errors.Is(res.Err, ErrUndisturbed) {
		t.Errorf("a program that always fails: %v", res.Err)
	}
}

// TestRealMiscast refuses a run in which a step needs what only the real program prints.
func TestRealMiscast(t *testing.T) {
	text := "pipeline: p\ngraph: in -> wrap -> pick -> out\nroles: {in: {tap: stdin}, wrap: {sh: wrap}, pick: {jq: .n}, out: {sink: stdout}}"
	f, err := spec.Parse("p.yaml", []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	p, err := simmodel.New(t.Context(), f, simmodel.Options{Samples: map[string][]simmodel.Sample{"in": {{Text: []byte("no JSON")}}}})
	if err != nil {
		t.Fatal(err)
	}
	s, err := ParseScenario("test", "rate 10", RealShape(p))
	if err != nil {
		t.Fatal(err)
	}
	if err := Run(Config{Scenario: s}).Err; !errors.Is(err, ErrUndisturbed) || !strings.Contains(err.Error(), "add --programs") {
		t.Errorf("got %v, want the remedy", err)
	}
}

// TestRealFit fits the built-in and the random scenarios to real roles.
func TestRealFit(t *testing.T) {
	s, err := realCase{}.scenario(t)
	if err != nil {
		t.Fatal(err)
	}
	var texts []string
	for _, b := range Builtins() {
		if text, err := FindBuiltin(b.Name); err == nil {
			texts = append(texts, text)
		}
	}
	for seed := range uint64(100) {
		text, _ := Chaos(LevelHigh, seed, 0)
		texts = append(texts, text)
	}
	shape := RealShape(s.Real)
	for _, text := range texts {
		text = Fit(text, shape)
		if s, err := ParseScenario("fitted", text, shape); err != nil || !s.Disks {
			t.Errorf("%v, disks %v:\n%s", err, s.Disks, text)
		}
	}
}

// Timing decides how many lines a split sends to the other sink, but they are neither lost nor repeated.
func TestRealSplit(t *testing.T) {
	res := realCase{work: splitWork, twin: true, steps: "at 2s stall out for 4s"}.run(t, nil)
	if o := res.Outcome; !res.Held() || o.Compared != 240 || o.Lost+o.Repeated > 0 {
		t.Errorf("%v, %v, %+v", res.Err, res.Violations, o)
	}
}
