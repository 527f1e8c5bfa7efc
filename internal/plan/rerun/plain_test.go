package rerun

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
)

const postgresTap = "postgres: {url: 'postgres://h/db', "

func TestDefaultMode(t *testing.T) {
	const glob, file = "{glob: 'in/*.jsonl'}", "{file: out.jsonl}"
	for _, c := range []struct {
		tap, sink string
		updates   bool
	}{
		{glob, file, true},
		{glob, "discard", true},
		{"{" + postgresTap + "table: t}}", file, true},
		{"{" + postgresTap + "query: SELECT 1}}", file, true},
		{"{" + postgresTap + "table: t, cursor: none}}", "stdout", true},
		{"{" + postgresTap + "table: t, poll: 1s}}", file, false},
		{glob, "stdout", true},
		{"stdin", "stdout", false},
		{"stdin", file, true},
		{"{sh: cat in}", file, true},
		{"{glob: 'in/*', watch: true}", file, false},
		{"{file: in, follow: true, until: end}", file, true},
		{"{kafka: {brokers: ['b:9092'], topic: t, until: end}}", file, true},
	} {
		text := applyEdits(t, copyPipeline, glob, c.tap, file, c.sink)
		p := factsAfterRun(t, text, text).Results.Plan
		if got := (&LocalFacts{Plan: p}).Mode(); got.Update != c.updates || got.IsPlain != c.updates {
			t.Errorf("from %s to %s, got %+v, want an update: %t", c.tap, c.sink, got, c.updates)
		}
		if got := (&LocalFacts{Plan: p, Flags: Request{Resume: true}}).Mode(); got.Update {
			t.Errorf("from %s to %s, --resume is an update", c.tap, c.sink)
		}
	}
}

func TestPlainRunAndUpdate(t *testing.T) {
	// input returns a change that gives the tap an inspection with missing input, unless changes has only revised files.
	input := func(changes connector.InputChanges) func(*Facts) {
		changes.IsComplete, changes.HasUnread = true, true
		return func(f *Facts) {
			f.Results.Inputs["in"] = changes
			f.Inspections["in"] = connector.Inspection{Verified: true, Missing: slices.Concat(changes.Deleted, changes.Versioned, changes.Uncertain), Changes: changes}
		}
	}
	both := func(a, b func(*Facts)) func(*Facts) { return func(f *Facts) { a(f); b(f) } }
	a, b := []string{"a"}, []string{"b"}
	var (
		corrected            = input(connector.InputChanges{Revised: a, Changed: a})
		overwritten          = input(connector.InputChanges{Revised: a, Changed: a, Uncertain: a})
		versioned            = input(connector.InputChanges{Versioned: a})
		correctedVersion     = input(connector.InputChanges{Revised: a, Changed: a, Versioned: b})
		correctedAfterExpiry = input(connector.InputChanges{Revised: a, Changed: a, Deleted: b})
		noMatch              = input(connector.InputChanges{NoMatch: "no match"})
		expired              = input(connector.InputChanges{Deleted: b})
		unchecked            = func(f *Facts) { f.Inspections["in"] = connector.Inspection{} }
		pastDefect           = func(f *Facts) { f.Results.Recorded.add(Finding{Reason: Quote("it was so")}) }
		unfinished           = func(f *Facts) {
			f.Directory.Unfinished, f.Directory.SinksHaveRecords, f.Progress.Emitted = true, true, nil
		}
		lostOutput = func(f *Facts) { f.Results.Outputs["out"] = OutputFacts{Missing: []string{"o-1"}} }
		replayed   = func(f *Facts) { f.KeepResults, f.Directory.ReplayedRoles = []string{"pick"}, []string{"pick"} }
		with       = func(pairs ...string) string { return applyEdits(t, copyPipeline, pairs...) }
		edit       = []string{".ok", ".fine"}
		keeping    = with("{glob:", "{deleted: keep, glob:")
		adding     = with("{glob:", "{changed: add, glob:")
		replacing  = with("{glob:", "{changed: replace, deleted: keep, glob:")
		dropping   = with("{glob:", "{deleted: drop, glob:")
		ordered    = with("out.jsonl}", "out.jsonl}, order: source")
		numbered   = with("{file: out.jsonl}", "{file: 'o-{n}', rotate: {size: 1MiB}}")
		calling    = with("jq: 'select(.ok)'", "http: {url: 'http://h/'}")
		program    = with("glob: 'in/*.jsonl'", "sh: cat in")
		printing   = with("{file: out.jsonl}", "stdout")
		topic      = with("glob: 'in/*.jsonl'", "kafka: {brokers: ['b:9092'], topic: t, until: end}")
		hasOutput  = func(f *Facts) { f.Directory.NonEmptyOutputs = []string{"out"} }
		postgres   = func(keys string) string { return with("glob: 'in/*.jsonl'", postgresTap+keys+"}") }
	)
	const resumes, redoes, startsOver = "resuming", "redoing single files", "starting over, because"
	const eitherValue = "other lines in a than it has read: give its tap changed: add to keep the results of each version, or changed: replace"
	for _, c := range []struct {
		name, file    string
		edit          []string
		change        func(*Facts)
		plain, update string // a part of the summary or of the rejection
	}{
		{"edit", copyPipeline, edit, nil, startsOver, startsOver},
		{"correction", copyPipeline, nil, corrected, startsOver, startsOver},
		{"gone", copyPipeline, nil, expired, "no longer finds b", "no longer finds b"},
		{"other lines", copyPipeline, nil, overwritten, eitherValue, eitherValue},
		{"other lines, dropped", dropping, nil, overwritten, startsOver, startsOver},
		{"other lines with own outputs", with("out.jsonl", "'out/{input}'"), nil, overwritten, redoes, redoes},
		{"correction, kept", keeping, nil, corrected, eitherValue, eitherValue},
		{"correction beside versions", copyPipeline, nil, correctedVersion, eitherValue, eitherValue},
		{"versions", copyPipeline, nil, versioned, "several versions of a", "several versions of a"},
		{"kept versions", keeping, nil, versioned, resumes, resumes},
		{"correction beside kept versions", keeping, nil, correctedVersion, "keeps earlier versions of b", "keeps earlier versions of b"},
		{"edit after kept versions", keeping, edit, versioned, "--keep-results pick", "--keep-results pick"},
		{"correction after an expiry", keeping, nil, correctedAfterExpiry, "restore the deleted input b", "restore the deleted input b"},
		{"added", adding, nil, correctedVersion, resumes, resumes},
		{"added with an edit", adding, edit, corrected, "lack the earlier content of a", "lack the earlier content of a"},
		{"added beside a grown last line", adding, nil, input(connector.InputChanges{Revised: []string{"a", "b"}, Changed: a}),
			"lack the earlier content of a", "lack the earlier content of a"},
		{"replaced", replacing, nil, correctedVersion, startsOver, startsOver},
		{"replaced after an expiry", replacing, nil, correctedAfterExpiry, "b: restore it; to accept", "b: restore it; to accept"},
		{"the key is no edit", copyPipeline, []string{"{glob:", "{changed: add, glob:"}, nil, "nothing to do", "nothing to do"},
		{"all input has expired", keeping, nil, noMatch, resumes, resumes},
		{"mistyped pattern", keeping, []string{"in/", "ni/"}, noMatch, "with its new pattern (no match)", "with its new pattern (no match)"},
		{"past defect", keeping, nil, pastDefect, startsOver, startsOver},
		{"past defect in history", keeping, nil, both(expired, pastDefect), resumes, "lack the deleted input"},
		{"unchecked input", copyPipeline, edit, unchecked, "cannot check that role in", startsOver},
		{"older release", copyPipeline, nil, func(f *Facts) { f.Results.Recorded = nil }, "nothing to do", startsOver},
		{"edit after an older release", copyPipeline, edit, func(f *Facts) { f.Results.Recorded = nil }, startsOver, startsOver},
		{"endpoint", calling, nil, corrected, "remember: true", startsOver},
		{"rate", with("jq: 'select(.ok)'", "sh: ask, rate: 5/s"), nil, corrected, "repeat all calls of role pick", startsOver},
		{"remembered endpoint", applyEdits(t, calling, "{http:", "{remember: true, http:"), nil, corrected, startsOver, startsOver},
		{"side effects", with("jq: 'select(.ok)'", "sh: mail .ok, idempotent: false"), edit, func(f *Facts) { f.AllowDuplicates = true },
			"--update --allow-duplicates", startsOver},
		{"edit of an unfinished run", copyPipeline, edit, unfinished, "add --update", startsOver},
		{"replay after a fix", copyPipeline, edit, replayed, resumes, resumes},
		{"replay out of order", ordered, edit, replayed, resumes, startsOver},
		{"lines out of order", ordered, nil, input(connector.InputChanges{Misplaced: a}), startsOver, startsOver},
		{"moved files", numbered, nil, lostOutput, "nothing to do", startsOver},
		{"edit after moved files", numbered, edit, lostOutput, "numbered files of role out", startsOver},
		{"program", program, nil, nil, "add --update; if all its lines are new, add --resume", startsOver},
		{"unfinished program", program, nil, both(unfinished, hasOutput), "if all its lines are new, add --resume --allow-duplicates", startsOver},
		{"pipe", copyPipeline, nil, func(f *Facts) { f.Local.Pipes = []string{"in"} }, "cannot tell new input from old; starting over would", startsOver},
		{"printed lines", printing, nil, input(connector.InputChanges{}), resumes, startsOver},
		{"printed total of a deleted file", applyEdits(t, printing, "jq: 'select(.ok)'", "aggregate: {into: {n: count}}"), nil, expired, startsOver, startsOver},
		{"printed correction", printing, nil, corrected, startsOver, startsOver},
		{"edit after a stream", topic, edit, nil, "add --resume; if the earlier results may stay as they are, add --keep-results pick", "--keep-results pick"},
		{"past defect of a stream", topic, nil, pastDefect, resumes, "lack the part of the stream"},
		{"table", postgres("table: t"), nil, nil, "cursor: [KEY]", "cursor: [KEY]"},
		{"unfinished table", postgres("table: t"), nil, unfinished, resumes, resumes},
		{"first cursor", postgres("table: t"), []string{"table: t", "table: t, cursor: [id]"}, nil, resumes, resumes},
		{"no cursor", postgres("table: t"), []string{"table: t", "table: t, cursor: none"}, unchecked, startsOver, startsOver},
		{"query", postgres("query: SELECT 1"), nil, nil, "add --resume", startsOver},
		{"unfinished query", postgres("query: SELECT 1"), nil, unfinished, resumes, startsOver},
		{"changed query", postgres("query: SELECT 1"), []string{"SELECT 1", "SELECT 2"}, unfinished, "add --update", startsOver},
		{"query without a cursor", postgres("query: SELECT 1, cursor: none"), nil, unchecked, startsOver, startsOver},
	} {
		for isPlain, want := range map[bool]string{true: c.plain, false: c.update} {
			f := factsAfterRun(t, c.file, applyEdits(t, c.file, c.edit...))
			if f.Update, f.IsPlain = true, isPlain; c.change != nil {
				c.change(&f)
			}
			v := Decide(f)
			mayRun := want == resumes || want == redoes || want == startsOver || want == "nothing to do"
			if got := cmp.Or(v.Rejection.String(), v.Summary.String()); !strings.Contains(got, want) || mayRun != (v.Outcome != Reject) {
				t.Errorf("%s, plain: %t: got action %d and %q, want %q", c.name, isPlain, v.Outcome, got, want)
			}
		}
	}
}

func TestOnlyUpdateRestoresOrder(t *testing.T) {
	ordered := applyEdits(t, copyPipeline, "out.jsonl}", "out.jsonl}, order: source")
	f := factsAfterRun(t, ordered, ordered)
	f.Update, f.IsPlain = true, true
	f.Directory.ReplayedRoles = []string{"pick"}
	f.Results.Recorded = new(Decide(f).Provenance)
	f.Directory.ReplayedRoles = nil
	for isPlain, want := range map[bool]Outcome{true: Continue, false: StartOver} {
		if f.IsPlain = isPlain; Decide(f).Outcome != want {
			t.Errorf("after lines were replayed out of order, plain: %t: got %q, want action %d", isPlain, Decide(f).Summary.String(), want)
		}
	}
}

func TestFailedCheckOfPublishedInput(t *testing.T) {
	p := factsAfterRun(t, copyPipeline, copyPipeline).Results.Plan
	for _, isVerified := range []bool{false, true} {
		got := Facts{Local: &LocalFacts{Plan: p}, Published: map[string]connector.Inspection{"in": {Verified: isVerified}}}.checkPublishedInput()
		if (got == nil) != isVerified {
			t.Errorf("with verified input: %t, got the rejection %q", isVerified, got)
		}
	}
}
