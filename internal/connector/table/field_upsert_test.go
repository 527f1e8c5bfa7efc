package table_test

import (
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/table"
	"weir/stream"
)

func fieldUpsertConfig(name string) table.Config {
	return table.Config{Table: name, Upsert: []string{"id"}, Role: name}
}

func testUpsertWithoutColumns(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	missing := open(fieldUpsertConfig("people"))
	if err := missing.Write(t.Context(), blockOf(`{"id":1}`), stream.Seen{}); stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), "does not exist: create it") {
		t.Errorf("a missing table: %v", err)
	}
	missing.Close()

	execSQL(t, db, `CREATE TABLE people (id integer PRIMARY KEY, name text NOT NULL, score integer DEFAULT 7, "a ""b"".c" text);
		INSERT INTO people VALUES (1, 'ann', 1, 'x'), (2, 'bob', 2, 'y')`)
	sink := open(fieldUpsertConfig("people"))
	defer sink.Close()
	for _, tc := range []struct{ setupSQL, lines, rows, rejected string }{
		{"", `{"id":1,"score":10}|{"id":3,"name":"cy"}|{"id":2}`, "1 ann 10 x, 2 bob 2 y, 3 cy 7 -", ""},
		{"", `{"id":1,"score":null}|{"id":2,"a \"b\".c":"z"}|{"id":3,"NAME":"cyd"}`, "1 ann - x, 2 bob 2 z, 3 cyd 7 -", ""},
		{"", `{"id":1,"score":1}|{"id":"1","name":"al","score":2}|{"id":1,"score":3}`, "1 al 3 x, 2 bob 2 z, 3 cyd 7 -", ""},
		{"", `{"id":4,"score":1}|{"id":2,"score":5}`, "1 al 3 x, 2 bob 5 z, 3 cyd 7 -", "null"},
		{"", `{"id":1,"scor":4}|`, "", `no column for the field "scor": rename it to "score"`},
		{"", `{"id":1,"name":"a","Name":"b"}|`, "", "two fields for column name"},
		{"", `{"ID":1,"name":"a"}|`, "", `spells its key "ID"`},
		{"", `{"name":"a"}|`, "", "has no value for it"},
		{`ALTER TABLE people ADD scor integer`, `{"id":1,"scor":4,"score":6}`, "1 al 6 x, 2 bob 5 z, 3 cyd 7 -", ""},
	} {
		if tc.setupSQL != "" {
			execSQL(t, db, tc.setupSQL)
		}
		const query = `SELECT string_agg(id || ' ' || name || ' ' || coalesce(CAST(score AS text), '-') || ' ' || coalesce("a ""b"".c", '-'), ', ' ORDER BY id) FROM people`
		if tc.rows == "" {
			tc.rows = queryString(t, db, query)
		}
		err := sink.Write(t.Context(), blockOf(strings.Split(tc.lines, "|")...), stream.Seen{})
		if failed, _ := errors.AsType[stream.FailedLines](err); len(failed) == 1 {
			err = failed[0].Err
		}
		if got := strings.ToLower(fmt.Sprint(err)); (err == nil) != (tc.rejected == "") || !strings.Contains(got, strings.ToLower(tc.rejected)) {
			t.Errorf("%s: error %v, want %q", tc.lines, err, tc.rejected)
		}
		if got := queryString(t, db, query); got != tc.rows {
			t.Errorf("%s: rows %q, want %q", tc.lines, got, tc.rows)
		}
	}
	if sink.(overtakableSink).AllowsOvertaking(t.Context()) {
		t.Error("records may overtake, so a late line would lose its fields")
	}
	testFieldsOfEachKeyKeepTheirOrder(t, db, open)
	testReplayOfFields(t, db, open)
}

func testFieldsOfEachKeyKeepTheirOrder(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	execSQL(t, db, `CREATE TABLE sparse (id integer PRIMARY KEY, a integer DEFAULT 0, b integer DEFAULT 0, c integer DEFAULT 0)`)
	sink := open(fieldUpsertConfig("sparse"))
	defer sink.Close()
	random, model := rand.New(rand.NewPCG(1, 2)), make(map[int][3]int)
	var lines, want []string
	for n := range 200 {
		id := random.IntN(30)
		line, row := fmt.Sprintf([]string{`{"id":%d`, `{"id":"0%d"`}[n%2], id), model[id]
		for i, name := range "abc" {
			if random.IntN(2) == 0 {
				line, row[i] = fmt.Sprintf(`%s,"%c":%d`, line, name, n), n
			}
		}
		lines, model[id] = append(lines, line+"}"), row
	}
	if err := sink.Write(t.Context(), blockOf(lines...), stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	for _, id := range slices.Sorted(maps.Keys(model)) {
		want = append(want, fmt.Sprint(id, " ", model[id]))
	}
	got := queryString(t, db, `SELECT string_agg(id || ' [' || a || ' ' || b || ' ' || c || ']', ', ' ORDER BY id) FROM sparse`)
	if got != strings.Join(want, ", ") {
		t.Errorf("rows %s, want %s", got, strings.Join(want, ", "))
	}
}

// testReplayOfFields replays line 5. A later line may have written other fields, so it is no reason to drop the replayed one.
func testReplayOfFields(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	withoutColumns := func(cfg table.Config) stream.Sink { return open(fieldUpsertConfig(cfg.Table)) }
	for written, want := range map[uint64]string{0: "replayed", 3: "replayed", 8: unknown} {
		s := newReplayScenario(t, db, withoutColumns, `CREATE TABLE TABLE_NAME (id integer UNIQUE, name text, other text)`)
		if s.exist = true; written > 0 {
			s.write(1, written, "row")
		}
		if got := s.outcome(s.replay(at(5), "", "replayed")); got != want {
			t.Errorf("after line %d: %s, want %s", written, got, want)
		}
	}
}

func testPostgresKeysWithoutColumns(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	for i, tc := range []struct{ key, stored, lines, want string }{
		{"numeric(5,1) PRIMARY KEY", "1", `{"id":1.04,"b":7}|{"id":1.01,"a":7,"b":8}`, "7 8"},
		{"numeric(5,1) PRIMARY KEY", "1", `{"id":1.04,"a":7,"b":8}|{"id":1.01,"b":9}`, "7 9"},
		{"int GENERATED ALWAYS AS IDENTITY PRIMARY KEY", "DEFAULT", `{"id":1,"b":7}`, "0 7"},
		{"int", "1", `{"id":1,"b":7}`, "0 0, exit 78"},
	} {
		name := fmt.Sprint("keys", i)
		execSQL(t, db, fmt.Sprintf(`CREATE TABLE %s (id %s, a int NOT NULL, b int); INSERT INTO %[1]s VALUES (%[3]s, 0, 0)`, name, tc.key, tc.stored))
		sink := open(fieldUpsertConfig(name))
		err := sink.Write(t.Context(), blockOf(strings.Split(tc.lines, "|")...), stream.Seen{})
		sink.Close()
		got := queryString(t, db, `SELECT string_agg(a || ' ' || b, ', ') FROM `+name)
		if err != nil {
			got += fmt.Sprint(", exit ", stream.ExitCode(err))
		}
		if got != tc.want {
			t.Errorf("id %s, %s: %s (%v), want %s", tc.key, tc.lines, got, err, tc.want)
		}
	}
}
