package table_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"weir/internal/connector/table"
	"weir/stream"
)

type overtakableSink interface {
	stream.Sink
	AllowsOvertaking(context.Context) bool
	WatchAcks(func(stream.ID) bool)
}

// parseWrite returns the records of text such as "a3!:1=x,2=y a1:1=z". Each has its generation, its number, an exclamation mark if
// it overtakes, and the key and name of each line.
func parseWrite(text string) (records []stream.Record) {
	for word := range strings.FieldsSeq(text) {
		id, rows, _ := strings.Cut(word, ":")
		var lines []string
		for row := range strings.SplitSeq(rows, ",") {
			key, name, _ := strings.Cut(row, "=")
			lines = append(lines, fmt.Sprintf(`{"id":%s,"name":%q}`, key, name))
		}
		r := stream.Record{ID: stream.ID{Source: 1, Gen: uint64(id[0]), Seq: uint64(id[1] - '0')}, Overtakes: strings.HasSuffix(id, "!")}
		r.Body = []byte(strings.Join(lines, "\n"))
		records = append(records, r)
	}
	return records
}

// testLateLines gives each write to a new sink, as after a kill.
func testLateLines(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	for i, c := range []struct{ name, writes, want string }{
		{"a late line is skipped", "a2!:1=new; a1:1=old,2=only", "1 new, 2 only"},
		{"in one write", "a2!:1=new a1:1=old,2=only", "1 new, 2 only"},
		{"a late line replaces an earlier one", "a0:1=first; a3!:2=x; a1:1=late", "1 late, 2 x"},
		{"several are late", "a4!:1=d; a2!:1=b,2=b; a1:1=a,2=a,3=a; a3:3=c", "1 d, 2 b, 3 c"},
		{"another spelling", `a2!:1=new; a1:"1"=old`, "1 new"},
		{"another generation writes between", "a2!:1=new; b5!:1=other; a1:1=old", "1 other"},
		{"another generation is no later line", "b5!:1=other; a2!:2=x; a1:1=late", "1 late, 2 x"},
		{"a rejected line replaces nothing", "a2!:1=bad,2=new; a1:1=old,2=old", "1 old, 2 new"},
		{"the order is restored", "a2!:1=new; a1:1=old; a3:1=newest", "1 newest"},
	} {
		cfg := upsertConfig(fmt.Sprint("late", i), "id")
		cfg.Role = "p/" + cfg.Table
		execSQL(t, db, `CREATE TABLE `+cfg.Table+` (id integer UNIQUE, name text CHECK (name <> 'bad'))`)
		isAcked := false
		write := func(text string) {
			s := open(cfg).(overtakableSink)
			defer s.Close()
			s.WatchAcks(func(stream.ID) bool { return isAcked })
			err := s.Write(t.Context(), parseWrite(text), stream.Seen{Source: 1, Bytes: []byte("x")})
			if err != nil != strings.Contains(text, "bad") {
				t.Errorf("%s: the write of %s returns %v", c.name, text, err)
			}
		}
		for text := range strings.SplitSeq(c.writes, ";") {
			write(text)
		}
		var got string
		if err := db.QueryRow(`SELECT string_agg(id || ' ' || name, ', ' ORDER BY id) FROM ` + cfg.Table).Scan(&got); err != nil || got != c.want {
			t.Errorf("%s: the table has %q, %v, want %q", c.name, got, err, c.want)
		}
		isAcked = true
		write("a9:9=end")
		var entries int
		err := db.QueryRow(`SELECT count(*) FROM weir_seen WHERE sink = $1 AND source LIKE 'key %'`, cfg.Role).Scan(&entries)
		if err != nil || entries > 0 {
			t.Errorf("%s: %d key entries are left after the acks, %v", c.name, entries, err)
		}
	}
}

func testWhichTablesAllowOvertaking(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	for i, c := range []struct {
		columns string
		want    bool
	}{
		{"id integer PRIMARY KEY, name text", true},
		{"id integer UNIQUE, name text, serial_number integer UNIQUE", true},
		{"id integer UNIQUE, name text UNIQUE", false},
		{"id integer UNIQUE, name integer PRIMARY KEY", false},
		{"id integer UNIQUE, name integer REFERENCES TABLE_NAME (id)", false},
	} {
		name := fmt.Sprint("overtaken", i)
		execSQL(t, db, strings.ReplaceAll("CREATE TABLE TABLE_NAME ("+c.columns+")", "TABLE_NAME", name))
		s := open(upsertConfig(name, "id")).(overtakableSink)
		if got := s.AllowsOvertaking(t.Context()); got != c.want {
			t.Errorf("with %s: got %v, want %v", c.columns, got, c.want)
		}
		s.Close()
	}
}
