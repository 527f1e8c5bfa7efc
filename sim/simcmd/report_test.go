package simcmd

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"weir/internal/base/terminal"
	"weir/internal/plan"
	"weir/internal/specfile"
	"weir/sim"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
)

var testShared = Shared{
	NewLogHandler:  func(io.Writer, slog.Level) slog.Handler { return slog.DiscardHandler },
	ReportProblems: func(io.Writer, []plan.Problem) error { return nil },
}

// TestSimReportExplainsDuplicates checks that the report says when a duplicate is a violation, since not every one is.
func TestSimReportExplainsDuplicates(t *testing.T) {
	for _, duplicates := range []uint64{0, 181} {
		b := new(strings.Builder)
		r := &reporter{cfg: config{Seeds: seedRange{1, 1}}, w: b, console: terminal.NewConsole(b)}
		r.recordResult(sim.Scenario{}, &sim.Result{Seed: 1, Tally: check.Tally{Duplicates: duplicates}})
		if err := r.writeFinalReport(); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(b.String(), "both are allowed") != (duplicates > 0) || !strings.Contains(b.String(), "held: 1 of 1 seeds") {
			t.Errorf("%d written twice: %q", duplicates, b)
		}
	}
}

func TestSimReportNamesSinksThatDropDuplicates(t *testing.T) {
	const text = `pipeline: load
graph: in -> table, log
roles:
  in: {tap: {file: in.txt}}
  table: {sink: {postgres: {url: 'postgres://127.0.0.1/weir', table: results}}}
  log: {sink: {file: out.txt}}
`
	f, err := specfile.Parse("weir.yaml", []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	s, b := summary{Duplicates: 3, dedupSinks: sim.ShapeOf(f).DedupSinks}, new(strings.Builder)
	s.writeRecordCounts(b)
	if got := b.String(); !strings.Contains(got, "sink table is simulated") || strings.Contains(got, "sink log") {
		t.Errorf("got %q, want a remark about the table alone", got)
	}
}

func TestSimReportStartsWithResult(t *testing.T) {
	read := check.Tally{Read: 7}
	loss := simmodel.Finding{Counts: simmodel.Counts{Lost: 3}, Text: "role in reads stdin"}
	for want, runs := range map[string][]*sim.Result{
		"All guarantees held: 1,200 records read, 0 lost.":                    {{Tally: check.Tally{Read: 1200, Acked: 1200}}},
		"All guarantees held: 9 records read, 0 lost; 2 not acked: in flight": {{Tally: check.Tally{Read: 9, Acked: 7, Abandoned: 2}}},
		"All guarantees held: the sinks have the same 7 lines as without":     {{Tally: read, Outcome: &simmodel.Outcome{Compared: 7}}},
		"No guarantee was violated, but this pipeline's settings allowed a ":  {{Tally: read, Outcome: &simmodel.Outcome{Findings: []simmodel.Finding{loss}}}},
		"No guarantee was violated, but role in waits.":                       {{Tally: read, Outcome: &simmodel.Outcome{Findings: []simmodel.Finding{{Text: "role in waits"}}}}},
		"A guarantee was violated at 2.0 s: work-200 was given":               {newViolatedRun(1)},
		"The simulation failed: stuck.":                                       {{Err: errors.New("stuck:\nstacks")}},
		"All guarantees held in all 2 runs.":                                  {{Tally: read}, {Tally: read}},
		"No violation was found, but the run read no record":                  {{}},
		"No violation was found, but 1 of 2 runs read no record":              {{Tally: read}, {}},
	} {
		t.Setenv("TMPDIR", t.TempDir())
		out := new(strings.Builder)
		r := &reporter{cfg: config{Seeds: seedRange{1, uint64(len(runs))}}, w: out, console: terminal.NewConsole(io.Discard)}
		for _, res := range runs {
			if err := r.addSeed(sim.Scenario{}, func() *sim.Result { return res }); err != nil {
				t.Fatal(err)
			}
		}
		_ = r.writeFinalReport() // a violation makes it return an error, which is expected here
		if !strings.HasPrefix(out.String(), want) || strings.Contains(out.String(), "  I20") {
			t.Errorf("want %q first, and no line that begins with a rule:\n%s", want, out)
		}
	}
}

// TestSimListsOnlyScenariosThatRun checks that --scenario accepts every listed scenario. The soak tier of package sim
// runs each of them to completion.
func TestSimListsOnlyScenariosThatRun(t *testing.T) {
	list := new(strings.Builder)
	if err := listScenarios(list); err != nil {
		t.Fatal(err)
	}
	rows := strings.Split(strings.TrimSpace(list.String()), "\n")[1:]
	if len(rows) != len(scenarioNames()) {
		t.Errorf("%d scenarios are listed, want %d", len(rows), len(scenarioNames()))
	}
	for _, row := range rows {
		if _, err := loadScenario(config{Scenario: strings.Fields(row)[0]}, 1, sim.Shape{}); err != nil {
			t.Error(err)
		}
	}
}

func TestSimShowsProgressOnlyOnTerminal(t *testing.T) {
	s, err := sim.ParseScenario("short", "nodes 1\nrate 1\nlength 1s\ndisks off\n", sim.Shape{})
	if err != nil {
		t.Fatal(err)
	}
	for _, live := range []bool{false, true} {
		stderr := new(strings.Builder)
		r := &reporter{cfg: config{Shared: testShared}, console: &terminal.Console{Out: stderr, Live: live}}
		r.runSeed(s, 7)
		got := stderr.String()
		if shownAndErased := strings.HasPrefix(got, "seed 7: ") && strings.HasSuffix(got, "\r\x1b[K"); live && !shownAndErased || !live && got != "" {
			t.Errorf("on a terminal: %t, stderr: %q", live, got)
		}
	}
	if got, want := formatSimPhase(1250*time.Millisecond, time.Minute, true), "simulated 1.25 of 60 s without faults"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReportAccountsForUnackedRecords(t *testing.T) {
	const replacement = 1 << check.RecordBits
	h := new(check.History)
	add := func(kind check.EventKind, records ...uint64) {
		for _, n := range records {
			h.Add(check.Event{Kind: kind, Text: "source/1", Record: n})
		}
	}
	add(check.EventRead, 0, 1, 2)
	add(check.EventAcked, 0)
	add(check.EventOpened, replacement)
	add(check.EventRead, replacement)
	var r reporter
	r.recordResult(sim.Scenario{}, &sim.Result{Tally: check.Count(h, map[string]check.Outcome{"source": {}})})
	b := new(strings.Builder)
	r.summary.writeRecordCounts(b)
	for _, want := range []string{"4 records read, 1 acked", " 2 not acked: in flight when a tap restarted", " 1 not acked: still waiting"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("%q lacks %q", b, want)
		}
	}
}
