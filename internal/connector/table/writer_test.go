package table_test

import (
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/sqlite"
	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/internal/failure/exitcode"
	"weir/internal/tier"
	"weir/stream"
)

// deliveryOutcome collects the lines that became dead letters, and those that were deferred.
type deliveryOutcome struct{ dead, deferred []string }

// deliver writes records the way sinkhandler.Handler does: it splits a batch that fails in half, and writes each half.
func (o *deliveryOutcome) deliver(t *testing.T, s stream.Sink, records []stream.Record) {
	t.Helper()
	err := s.Write(t.Context(), records, stream.Seen{})
	lines, _ := errors.AsType[stream.FailedLines](err)
	switch {
	case err == nil:
	case !stream.IsPoison(err) && !stream.IsDeferred(err):
		t.Fatal(err)
	case len(records) > 1:
		o.deliver(t, s, records[:len(records)/2])
		o.deliver(t, s, records[len(records)/2:])
	case stream.IsDeferred(err):
		o.deferred = append(o.deferred, strings.Split(string(records[0].Body), "\n")...)
	case len(lines) == 0:
		o.dead = append(o.dead, string(records[0].Body))
	}
	for _, l := range lines {
		o.dead = append(o.dead, string(l.Body))
	}
}

// attributionCase tests whether the sink blames a row or the database for an error. It has the SQL that sets up the
// table, the input, and the lines that must end up as rows, as dead letters and as deferred. In input, "|" separates
// two Writes, and "!" delivers the deferred records of the first Write again.
type attributionCase struct{ name, setupSQL, input, rows, dead, deferred string }

// run writes the input with one record for each line, and then with one block for each Write. newSink creates the
// table t and opens a sink for it.
func (tc attributionCase) run(t *testing.T, db *sql.DB, newSink func(prepare string) stream.Sink) {
	for _, blocks := range []bool{false, true} {
		s, outcome, seq := newSink(tc.setupSQL), new(deliveryOutcome), 0
		var first []stream.Record
		for write := range strings.SplitSeq(tc.input, "|") {
			lines := strings.Fields(write)
			if blocks {
				lines = []string{strings.Join(lines, "\n")}
			}
			rs := storetest.NumberedRecords(seq, seq+len(lines))
			for i, line := range lines {
				rs[i].Body = []byte(line)
			}
			if seq += len(lines); first == nil {
				first = rs
			}
			if write == "!" {
				rs, outcome.deferred = first, nil
			}
			table.EndStall(s)
			outcome.deliver(t, s, rs)
		}
		rows := queryString(t, db, `SELECT coalesce(string_agg(body, ' ' ORDER BY body), '') FROM t`)
		slices.Sort(outcome.dead)
		if dead, deferred := strings.Join(outcome.dead, " "), strings.Join(outcome.deferred, " "); rows != tc.rows || dead != tc.dead || deferred != tc.deferred {
			t.Errorf("%s, blocks %v: rows %q, dead %q, deferred %q; want %q, %q, %q", tc.name, blocks, rows, dead, deferred, tc.rows, tc.dead, tc.deferred)
		}
		_ = s.Close()
	}
}

// triggerCases returns the cases for a trigger that rejects rows. raise returns the SQL that creates a trigger which
// raises an error under the given condition.
func triggerCases(name string, raise func(when string) string) []attributionCase {
	bad, many := raise("new.body LIKE 'x%'"), strings.TrimSpace(strings.Repeat("x ", 3*table.MinFailureStreak))
	const unique = "; CREATE UNIQUE INDEX one ON t (body)"
	return []attributionCase{
		{name + " first, between and last", bad + unique, "x1 a x2 b x3", "a b", "x1 x2 x3", ""},
		{name + " alone behind others", bad, "a|x", "a", "x", ""},
		{name + " alone behind others, with a unique key", bad + unique, "a|x", "a", "x", ""},
		{name + " alone before others", bad + unique, "x|a|!", "a", "x", ""},
		{name + " many before one", bad, many + " a|!", "a", many, ""},
		{name + " for all", raise("true"), "a b c|d", "", "", "a b c d"},
		{name + " once the table is full", raise("(SELECT count(*) FROM t) >= 2"), "a b|c d|e", "a b", "", "c d e"},
		{name + " for a repeated value", raise("EXISTS (SELECT 1 FROM t WHERE body = new.body)"), "a b a c", "a b c", "a", ""},
	}
}

func TestSQLiteErrorAttribution(t *testing.T) {
	tier.Slow(t)
	path := filepath.Join(t.TempDir(), "x.db")
	db := openSQL(t, "sqlite", path)
	execSQL(t, db, "PRAGMA journal_mode = wal")
	trigger := func(when, do string) string {
		return fmt.Sprintf("CREATE TRIGGER g BEFORE INSERT ON t WHEN %s BEGIN SELECT %s; END", when, do)
	}
	all := []attributionCase{
		{"IGNORE", trigger("new.body = 'x'", "RAISE(IGNORE)"), "a x b", "a b", "", ""},
		{"FAIL", trigger("new.body = 'x'", "RAISE(FAIL, 'no')"), "a x b", "a b", "x", ""},
		{"a function fails", trigger("true", "json(new.body)"), "1 x 2", "1 2", "x", ""},
		{"all fail a check", "ALTER TABLE t ADD n CHECK (body = '')", "a b", "", "a b", ""},
		{"a column that nobody fills", "DROP TABLE t; CREATE TABLE t (id, line, body, n NOT NULL, UNIQUE (id, line))", "a b", "", "", "a b"},
	}
	for _, how := range []string{"ABORT", "ROLLBACK"} {
		all = append(all, triggerCases(how, func(when string) string { return trigger(when, "RAISE("+how+", 'no')") })...)
	}
	all = append(all, afterTriggerCases(func(when string) string { return trigger(when, "RAISE(ABORT, 'no')") }, func(when string) string {
		return "CREATE TRIGGER h AFTER INSERT ON t WHEN " + when + " BEGIN SELECT RAISE(ABORT, 'late'); END"
	})...)
	for _, tc := range all {
		tc.run(t, db, func(prepare string) stream.Sink {
			execSQL(t, db, "BEGIN; DROP TABLE IF EXISTS t; CREATE TABLE t (id, line, body, UNIQUE (id, line)); "+prepare+"; COMMIT")
			return sqlite.NewSink(path, tc.tableConfig())
		})
	}
}

// afterTriggerCases returns the cases for a trigger that runs after the unique keys are checked. A duplicate of a
// stored row never reaches such a trigger.
func afterTriggerCases(before, after func(when string) string) []attributionCase {
	const unique, full = "; CREATE UNIQUE INDEX one ON t (body)", "(SELECT count(*) FROM t) > 1"
	return []attributionCase{
		{"after, for one", after("new.body = 'x'"), "a|x", "a", "x", ""},
		{"after, for all", after(full) + unique, "a|b c", "a", "", "b c"},
		{"before, beside one after", before("new.body = 'x'") + "; " + after("false") + unique, "a|x", "a", "x", ""},
		{"upsert: after, for all", after(full) + unique, "a|b c", "a", "", "b c"},
		{"upsert: before, beside one after", before("new.body = 'x'") + "; " + after("false") + unique, "a|x", "a", "x", ""},
	}
}

// tableConfig returns the sink configuration for the table t.
func (tc attributionCase) tableConfig() table.Config {
	if strings.HasPrefix(tc.name, "upsert") {
		return table.Config{Table: "t", Columns: []table.Column{{Name: "body"}}, Upsert: []string{"body"}}
	}
	return table.Config{Table: "t"}
}

// A blank line produces no row, so its success does not show that the table accepts rows.
func TestBlankLinesAreNotEvidence(t *testing.T) {
	for _, writes := range [][]string{{"{}\n", "{}"}, {"{}", "{}\n\n{}\n"}, {"{}", "", "{}"}} {
		path := filepath.Join(t.TempDir(), "x.db")
		execSQL(t, openSQL(t, "sqlite", path), "CREATE TABLE t (id, line, a, UNIQUE (id, line)); "+
			"CREATE TRIGGER g BEFORE INSERT ON t WHEN EXISTS (SELECT 1 FROM t) BEGIN SELECT RAISE(ABORT, 'full'); END")
		s, outcome := newSQLiteSink(path, "t", table.Column{Name: "a", JSON: "a"}), new(deliveryOutcome)
		for i, body := range writes {
			rs := storetest.NumberedRecords(i, i+1)
			rs[0].Body = []byte(body)
			outcome.deliver(t, s, rs)
		}
		if len(outcome.dead) > 0 || len(outcome.deferred) == 0 {
			t.Errorf("%q: dead %q, deferred %q", writes, outcome.dead, outcome.deferred)
		}
		_ = s.Close()
	}
}

// A table that accepts no rows stops a run with bounded input. A run with unbounded input keeps waiting for it.
func TestFailingTableStopsOnlyBoundedRun(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	execSQL(t, openSQL(t, "sqlite", path), "CREATE TABLE t (id, line, body, UNIQUE (id, line)); CREATE TRIGGER g BEFORE INSERT ON t BEGIN SELECT RAISE(ABORT, 'closed'); END")
	for endless, want := range map[bool]int{false: exitcode.Config, true: exitcode.Busy} {
		s := sqlite.NewSink(path, table.Config{Table: "t", Endless: endless})
		table.ExhaustRetryBudget(s)
		if err := s.Write(t.Context(), storetest.NumberedRecords(0, 2), stream.Seen{}); stream.ExitCode(err) != want || !strings.Contains(err.Error(), "closed") {
			t.Errorf("endless %v: %v, want exit code %d", endless, err, want)
		}
		_ = s.Close()
	}
}

// A blank line in JSON input becomes neither a row nor a dead letter, even in a block that has a bad line.
func TestBlankJSONLinesAreSkipped(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	s := newSQLiteSink(path, "t", table.Column{Name: "n", JSON: "n"})
	defer s.Close()
	for _, lines := range [][]string{{""}, {"\ufeff", `{"n":1}`, "\r"}} {
		if err := s.Write(t.Context(), blockOf(lines...), stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	err := s.Write(t.Context(), blockOf("", "x", `{"n":2}`), stream.Seen{})
	if failed, _ := errors.AsType[stream.FailedLines](err); len(failed) != 1 || failed[0].Index != 1 {
		t.Errorf("error %v, want one for the second line", err)
	}
	if got := queryString(t, openSQL(t, "sqlite", path), `SELECT count(*) || ' rows, sum ' || sum(n) FROM t`); got != "2 rows, sum 3" {
		t.Error(got)
	}
}
