package sim

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
	"weir/stream"
)

const (
	orderedSink = "{file: out.jsonl}, order: source"
	splitWork   = "{jq: ., send: split}"
)

// realPipelineCase is a pipeline in -> work -> out with real roles on three nodes, and the scenario steps to run on it.
type realPipelineCase struct {
	tap, work, sink string // YAML; the defaults are a file, a jq step and a file
	steps           string
	hasSecondSink   bool // work also sends to the sink "twin", on a fourth node
	hasDeadPort     bool // the dead letters of work go to the sink "failed", on a fourth node
}

func (c realPipelineCase) scenario(t *testing.T) (Scenario, error) {
	t.Helper()
	text := "pipeline: p\ngraph: in -> work -> out\nroles:\n" +
		"  in: {tap: " + cmp.Or(c.tap, "{file: in.jsonl}") + "}\n" +
		"  work: " + cmp.Or(c.work, "{jq: 'select(.n > 1)'}") + "\n" +
		"  out: {sink: " + cmp.Or(c.sink, "{file: out.jsonl}") + "}\n"
	nodes := "node a roles in\nnode b roles work\nnode c roles out\n"
	if c.hasSecondSink {
		text = strings.Replace(text, "-> out", "-> out, twin", 1) + "  twin: {sink: {file: twin.jsonl}}\n"
		nodes += "node d roles twin\n"
	}
	if c.hasDeadPort {
		text = strings.Replace(text, "-> out", "-> out; work.dead -> failed", 1) + "  failed: {sink: {file: failed.jsonl}}\n"
		nodes += "node d roles failed\n"
	}
	f, err := specfile.Parse(filepath.Join(t.TempDir(), "p.yaml"), []byte(text), nil)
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

func (c realPipelineCase) run(t *testing.T, plant func(*member, *node.Config)) *Result {
	t.Helper()
	s, err := c.scenario(t)
	if err != nil {
		t.Fatal(err)
	}
	return Run(Config{Scenario: s, Seed: 1, injectBug: plant})
}

// A pipeline whose settings allow lost, repeated or changed lines gets a finding. Its corrected form gets none.
func TestRealRolesReportUnsafeSettings(t *testing.T) {
	tier.In(t, tier.E2E)
	const sum = "{aggregate: {by: {n: .n}, into: {lines: count}}}"
	restart := func(node string) string { return "disks\nat 5s kill " + node + " for 1s" }
	for name, c := range map[string]struct {
		realPipelineCase
		finding string // a regexp for the only finding; empty if the run must be exact
	}{
		"clock":              {realPipelineCase{work: "{jq: '.at = now'}", steps: restart("b")}, "role work is not deterministic.*: 240 lines changed;"},
		"clock, table":       {realPipelineCase{work: "{jq: '.at = now'}", sink: "{sqlite: {file: t.db, table: t}}", steps: restart("c") + "\nat 5s kill b for 1s"}, ": 240 lines changed;"},
		"year":               {realPipelineCase{work: `{jq: '.at = (now | strftime("%Y"))'}`}, "role work is not deterministic.*2001.*2000"},
		"no clock":           {realPipelineCase{steps: restart("b")}, ""},
		"stdin":              {realPipelineCase{tap: "stdin", steps: restart("a")}, "role in reads stdin.* lines lost"},
		"file":               {realPipelineCase{steps: restart("a")}, ""},
		"file, for good":     {realPipelineCase{steps: "disks\nat 5s kill a"}, "role in has input that only its lost node sees: 60 lines waiting"},
		"put, for good":      {realPipelineCase{tap: "put", steps: "disks\nat 5s kill a"}, "role in gives new IDs.*: 4 lines repeated"},
		"sums in memory":     {realPipelineCase{work: sum, steps: "at 5s kill b for 1s"}, "role work loses its state.*--data-dir"},
		"sums, for good":     {realPipelineCase{work: sum, steps: "at 5s kill b"}, "role work loses its state.*--data-dir.*outlives the machine"},
		"order":              {realPipelineCase{sink: orderedSink, steps: restart("b") + "\nat 7s kill a for 500ms"}, ""},
		"sums on disk":       {realPipelineCase{work: sum, steps: restart("b")}, ""},
		"stdout":             {realPipelineCase{sink: "stdout", steps: restart("c")}, "role out writes again.*: 4 lines repeated"},
		"file sink":          {realPipelineCase{steps: restart("c")}, ""},
		"table":              {realPipelineCase{sink: "{postgres: {url: '${NO_SUCH_URL}', table: t}}", steps: restart("c")}, ""},
		"program":            {realPipelineCase{work: "{exec: [grep, '2']}", steps: restart("b")}, ""},
		"program that stays": {realPipelineCase{work: "{exec: [cat], mode: line}", steps: restart("b")}, ""},
		"whole program":      {realPipelineCase{work: "{sh: 'sort | uniq -c', mode: whole}", steps: restart("b")}, ""},
		"program's pid":      {realPipelineCase{work: `{sh: 'sed "s/^/$$/"'}`}, "role work is not deterministic"},
		"whole pid":          {realPipelineCase{work: `{sh: 'echo $$', mode: whole}`}, "role work is not deterministic"},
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

// faultySink applies change to one record, number 7, before writing it.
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

// Bugs that are planted in the sink are reported as violations, even though the stdin tap excuses some other losses.
func TestRealRolesDetectPlantedBugs(t *testing.T) {
	tier.Slow(t)
	for want, change := range map[string]func(stream.Record) []stream.Record{
		"4 lines lost":     func(stream.Record) []stream.Record { return nil },
		"4 lines repeated": func(r stream.Record) []stream.Record { return []stream.Record{r, r} },
		"4 lines changed": func(r stream.Record) []stream.Record {
			r.Body = bytes.ToUpper(r.Body)
			return []stream.Record{r}
		},
	} {
		res := realPipelineCase{tap: "stdin", steps: "disks\nat 5s kill a for 1s"}.run(t, func(m *member, cfg *node.Config) {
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

// This test plants bugs that only some settings forbid, or that a setting might seem to excuse.
func TestRealRolesCheckPerSetting(t *testing.T) {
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
		realPipelineCase
		change func(stream.Record) []stream.Record
		want   string // the prefix of the first violation; empty if there must be none
	}{
		"no order":           {realPipelineCase{}, reverse, ""},
		"order of lines":     {realPipelineCase{sink: orderedSink}, reverse, "4 lines out of order"},
		"order of records":   {realPipelineCase{sink: orderedSink}, overtake, "4 lines out of order"},
		"loss after a split": {realPipelineCase{work: splitWork, hasSecondSink: true}, func(stream.Record) []stream.Record { return nil }, "6 lines lost"},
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

// failingHandler is a planted bug: it fails record 7 without an attempt of the role.
type failingHandler struct {
	stream.Handler
	err error
}

func (h failingHandler) Handle(ctx context.Context, b *stream.Batch) error {
	if slices.ContainsFunc(b.Records, func(r stream.Record) bool { return r.ID.Seq == 7 }) {
		return h.err
	}
	return h.Handler.Handle(ctx, b)
}

// earlyPoisonHandler is a planted bug: the first failure of a record makes it a dead letter.
type earlyPoisonHandler struct{ stream.Handler }

func (h earlyPoisonHandler) Handle(ctx context.Context, b *stream.Batch) error {
	if err := h.Handler.Handle(ctx, b); err != nil {
		return stream.Poison(err)
	}
	return nil
}

// A dead letter that the reference run lacks is allowed only if its attempts were used up.
func TestRealRolesCheckNewDeadLetters(t *testing.T) {
	tier.In(t, tier.E2E)
	const broken = "length 16s\nat 3s break b for 12s" // Three attempts take about 5 s.
	const usedUp = "faults have used up the attempts"
	failOne := func(h stream.Handler) stream.Handler { return failingHandler{h, errors.New("planted")} }
	poisonEarly := func(h stream.Handler) stream.Handler { return earlyPoisonHandler{h} }
	// This program fails its 45th call, which is the fifth after those of the reference run.
	unreliable := fmt.Sprintf(`{sh: 'echo >>%[1]s; test $(wc -l <%[1]s) != 45 || exit 65; cat', procs: 1}`, filepath.Join(t.TempDir(), "calls"))
	for name, c := range map[string]struct {
		realPipelineCase
		plant   func(stream.Handler) stream.Handler // nil if the run must hold
		finding string
	}{
		"broken node":             {realPipelineCase{steps: broken}, nil, usedUp},
		"broken node, dead port":  {realPipelineCase{steps: broken, hasDeadPort: true}, nil, usedUp},
		"one attempt":             {realPipelineCase{work: "{http: 'http://127.0.0.1/stub', attempts: 1}", steps: broken}, nil, usedUp},
		"unreliable program":      {realPipelineCase{work: unreliable}, nil, "a role fails records"},
		"no fault":                {realPipelineCase{}, failOne, ""},
		"no fault, dead port":     {realPipelineCase{hasDeadPort: true}, failOne, ""},
		"faults of other records": {realPipelineCase{steps: broken}, failOne, ""},
		"too few attempts":        {realPipelineCase{steps: broken}, poisonEarly, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c.steps = "disks\n" + c.steps
			res := c.run(t, func(m *member, cfg *node.Config) {
				if m.name == "b" && c.plant != nil {
					cfg.Roles[0].Handler = c.plant(cfg.Roles[0].Handler)
				}
			})
			if res.Err != nil {
				t.Fatal(res.Err)
			}
			findings := res.Outcome.Findings
			switch {
			case c.plant != nil:
				if !slices.ContainsFunc(res.Violations, func(v check.Violation) bool { return v.Rule == "U1" }) {
					t.Errorf("violations %v, findings %v; want a violation of U1", res.Violations, findings)
				}
			case !res.Held() || len(findings) != 1 || !strings.HasPrefix(findings[0].Text, c.finding):
				t.Errorf("violations %v, findings %v; want only the finding %q", res.Violations, findings, c.finding)
			}
		})
	}
}

func TestRealRolesRejectUnusableRuns(t *testing.T) {
	for _, line := range []string{"at 3s rerun", "size 1KiB", "role work fails 1%"} {
		if _, err := (realPipelineCase{steps: line}).scenario(t); err == nil || !regexp.MustCompile("line 6: .* is for synthetic work").MatchString(err.Error()) {
			t.Errorf("%s: %v", line, err)
		}
	}
	if res := (realPipelineCase{work: "{sh: 'exit 3', mode: whole}"}).run(t, nil); !errors.Is(res.Err, ErrUndisturbed) {
		t.Errorf("a program that always fails: %v", res.Err)
	}
}

// A simulation is rejected if a step needs output that only the real program produces, and that program is a stub.
func TestRealRolesRejectInadequateStub(t *testing.T) {
	text := "pipeline: p\ngraph: in -> wrap -> pick -> out\nroles: {in: {tap: stdin}, wrap: {sh: wrap}, pick: {jq: .n}, out: {sink: stdout}}"
	f, err := specfile.Parse("p.yaml", []byte(text), nil)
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

// The built-in and the random scenarios can all be fitted to a pipeline with real roles.
func TestScenariosFitRealRoles(t *testing.T) {
	s, err := realPipelineCase{}.scenario(t)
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

// With "send: split", timing decides how many lines go to the other sink. Those lines count as neither lost nor
// repeated.
func TestRealRolesAllowSendSplit(t *testing.T) {
	res := realPipelineCase{work: splitWork, hasSecondSink: true, steps: "at 2s stall out for 4s"}.run(t, nil)
	if o := res.Outcome; !res.Held() || o.Compared != 240 || o.Lost+o.Repeated > 0 {
		t.Errorf("%v, %v, %+v", res.Err, res.Violations, o)
	}
}
