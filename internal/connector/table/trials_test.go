package table_test

import (
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/internal/exitcode"
	"weir/internal/tier"
	"weir/node/sink"
	"weir/stream"
)

// fate is what has become of the lines of some records.
type fate struct{ dead, deferred []string }

// deliver writes records as a stream.SinkHandler does: it halves those that are refused.
func (f *fate) deliver(t *testing.T, s stream.Sink, rs []stream.Record) {
	t.Helper()
	err := s.Write(t.Context(), rs, stream.Seen{})
	lines, _ := errors.AsType[stream.FailedLines](err)
	switch {
	case err == nil:
	case !stream.IsPoison(err) && !stream.IsDeferred(err):
		t.Fatal(err)
	case len(rs) > 1:
		f.deliver(t, s, rs[:len(rs)/2])
		f.deliver(t, s, rs[len(rs)/2:])
	case stream.IsDeferred(err):
		f.deferred = append(f.deferred, strings.Split(string(rs[0].Body), "\n")...)
	case len(lines) == 0:
		f.dead = append(f.dead, string(rs[0].Body))
	}
	for _, l := range lines {
		f.dead = append(f.dead, string(l.Body))
	}
}

// trial is a table, what is written to it, and what must become of that. A bar is between two Writes, and a ! is a record that
// was deferred and comes again.
type trial struct{ name, prepare, input, rows, dead, deferred string }

// run writes the input as lines, and again as blocks. fresh makes the table t and opens a sink.
func (tc trial) run(t *testing.T, db *sql.DB, fresh func(prepare string) stream.Sink) {
	for _, blocks := range []bool{false, true} {
		s, f, seq := fresh(tc.prepare), new(fate), 0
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
				rs, f.deferred = first, nil
			}
			table.EndStall(s)
			f.deliver(t, s, rs)
		}
		rows := selected(t, db, `SELECT coalesce(string_agg(body, ' ' ORDER BY body), '') FROM t`)
		slices.Sort(f.dead)
		if dead, deferred := strings.Join(f.dead, " "), strings.Join(f.deferred, " "); rows != tc.rows || dead != tc.dead || deferred != tc.deferred {
			t.Errorf("%s, blocks %v: rows %q, dead %q, deferred %q; want %q, %q, %q", tc.name, blocks, rows, dead, deferred, tc.rows, tc.dead, tc.deferred)
		}
		_ = s.Close()
	}
}

// triggerTrials are the trials of a trigger, given the text that makes one which raises under a condition.
func triggerTrials(name string, raise func(when string) string) []trial {
	bad, many := raise("new.body LIKE 'x%'"), strings.TrimSpace(strings.Repeat("x ", 3*table.StreakMin))
	const unique = "; CREATE UNIQUE INDEX one ON t (body)"
	return []trial{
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

func TestSQLiteTrials(t *testing.T) {
	tier.Slow(t)
	path := filepath.Join(t.TempDir(), "x.db")
	db := openSQL(t, "sqlite", path)
	execSQL(t, db, "PRAGMA journal_mode = wal")
	trigger := func(when, do string) string {
		return fmt.Sprintf("CREATE TRIGGER g BEFORE INSERT ON t WHEN %s BEGIN SELECT %s; END", when, do)
	}
	all := []trial{
		{"IGNORE", trigger("new.body = 'x'", "RAISE(IGNORE)"), "a x b", "a b", "", ""},
		{"FAIL", trigger("new.body = 'x'", "RAISE(FAIL, 'no')"), "a x b", "a b", "x", ""},
		{"a function fails", trigger("true", "json(new.body)"), "1 x 2", "1 2", "x", ""},
		{"all fail a check", "ALTER TABLE t ADD n CHECK (body = '')", "a b", "", "a b", ""},
		{"a column that nobody fills", "DROP TABLE t; CREATE TABLE t (id, line, body, n NOT NULL, UNIQUE (id, line))", "a b", "", "", "a b"},
	}
	for _, how := range []string{"ABORT", "ROLLBACK"} {
		all = append(all, triggerTrials(how, func(when string) string { return trigger(when, "RAISE("+how+", 'no')") })...)
	}
	all = append(all, afterTrials(func(when string) string { return trigger(when, "RAISE(ABORT, 'no')") }, func(when string) string {
		return "CREATE TRIGGER h AFTER INSERT ON t WHEN " + when + " BEGIN SELECT RAISE(ABORT, 'late'); END"
	})...)
	for _, tc := range all {
		tc.run(t, db, func(prepare string) stream.Sink {
			execSQL(t, db, "BEGIN; DROP TABLE IF EXISTS t; CREATE TABLE t (id, line, body, UNIQUE (id, line)); "+prepare+"; COMMIT")
			return sink.OpenSQLite(path, tc.config())
		})
	}
}

// afterTrials are the trials of a trigger that runs behind the check of the unique keys, which a repeated row does not reach.
func afterTrials(before, after func(when string) string) []trial {
	const unique, full = "; CREATE UNIQUE INDEX one ON t (body)", "(SELECT count(*) FROM t) > 1"
	return []trial{
		{"after, for one", after("new.body = 'x'"), "a|x", "a", "x", ""},
		{"after, for all", after(full) + unique, "a|b c", "a", "", "b c"},
		{"before, beside one after", before("new.body = 'x'") + "; " + after("false") + unique, "a|x", "a", "x", ""},
		{"upsert: after, for all", after(full) + unique, "a|b c", "a", "", "b c"},
		{"upsert: before, beside one after", before("new.body = 'x'") + "; " + after("false") + unique, "a|x", "a", "x", ""},
	}
}

// config is that of the table t.
func (tc trial) config() sink.TableConfig {
	if strings.HasPrefix(tc.name, "upsert") {
		return sink.TableConfig{Table: "t", Columns: []sink.Column{{Name: "body"}}, Upsert: []string{"body"}}
	}
	return sink.TableConfig{Table: "t"}
}

// An empty line makes no row, so it does not show that the table takes any.
func TestEmptyLinesProveNothing(t *testing.T) {
	for _, writes := range [][]string{{"{}\n", "{}"}, {"{}", "{}\n\n{}\n"}, {"{}", "", "{}"}} {
		path := filepath.Join(t.TempDir(), "x.db")
		execSQL(t, openSQL(t, "sqlite", path), "CREATE TABLE t (id, line, a, UNIQUE (id, line)); "+
			"CREATE TRIGGER g BEFORE INSERT ON t WHEN EXISTS (SELECT 1 FROM t) BEGIN SELECT RAISE(ABORT, 'full'); END")
		s, f := sink.SQLite(path, "t", sink.Column{Name: "a", JSON: "a"}), new(fate)
		for i, body := range writes {
			rs := storetest.NumberedRecords(i, i+1)
			rs[0].Body = []byte(body)
			f.deliver(t, s, rs)
		}
		if len(f.dead) > 0 || len(f.deferred) == 0 {
			t.Errorf("%q: dead %q, deferred %q", writes, f.dead, f.deferred)
		}
		_ = s.Close()
	}
}

// A table that takes no row stops a run that has an end, and is waited for by one that has none.
func TestPatience(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	execSQL(t, openSQL(t, "sqlite", path), "CREATE TABLE t (id, line, body, UNIQUE (id, line)); CREATE TRIGGER g BEFORE INSERT ON t BEGIN SELECT RAISE(ABORT, 'closed'); END")
	for endless, want := range map[bool]int{false: exitcode.Config, true: exitcode.Busy} {
		s := sink.OpenSQLite(path, sink.TableConfig{Table: "t", Endless: endless})
		table.SpendPatience(s)
		if err := s.Write(t.Context(), storetest.NumberedRecords(0, 2), stream.Seen{}); stream.ExitCode(err) != want || !strings.Contains(err.Error(), "closed") {
			t.Errorf("endless %v: %v, want exit code %d", endless, err, want)
		}
		_ = s.Close()
	}
}

// An empty line among lines of JSON is neither a row nor a dead letter, also in a block that has one.
func TestEmptyLinesMakeNoRows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	s := sink.SQLite(path, "t", sink.Column{Name: "n", JSON: "n"})
	defer s.Close()
	for _, lines := range [][]string{{""}, {"\ufeff", `{"n":1}`, "\r"}} {
		if err := s.Write(t.Context(), block(lines...), stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	err := s.Write(t.Context(), block("", "x", `{"n":2}`), stream.Seen{})
	if failed, _ := errors.AsType[stream.FailedLines](err); len(failed) != 1 || failed[0].Index != 1 {
		t.Errorf("error %v, want one for the second line", err)
	}
	if got := selected(t, openSQL(t, "sqlite", path), `SELECT count(*) || ' rows, sum ' || sum(n) FROM t`); got != "2 rows, sum 3" {
		t.Error(got)
	}
}
