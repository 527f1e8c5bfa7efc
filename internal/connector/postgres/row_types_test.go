package postgres

import (
	"regexp"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/table"
	"weir/internal/connector/text"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

func testValuesKeepTheirTypes(d *testDatabase) {
	d.exec(`CREATE DOMAIN day AS date; CREATE TYPE reading AS (value float8, word text, days day[]);
		CREATE TABLE typed (n bigint PRIMARY KEY, whole float8, price numeric, word text, at timestamptz, took interval, list real[], pair reading);
		INSERT INTO typed VALUES (1, 2, 9.50, 'NaN', '2026-01-02 03:04Z', '-1 day 02:00', '{0.5,-Infinity}', '(NaN,NaN,{2026-01-02})')`)
	const want = `{"n":1,"whole":"Fg=2","price":"Ng=9.50","word":"NaN","at":"Tg|2026-01-02T03:04:00+00:00","took":"Pg-P0DT79200S|-1 days +02:00:00",` +
		`"list":[0.5,"Fg|-Infinity"],"pair":{"value":"Fg|NaN","word":"NaN","days":["Dg|2026-01-02"]}}`
	expect := func(source string, row []byte) {
		if got := regexp.MustCompile(`weir-typed:[0-9a-f]{16}`).ReplaceAllString(string(row), ""); got != want {
			d.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
	var out stream.Out
	for _, cfg := range []Config{{Table: "typed"}, {Query: "TABLE typed"}} {
		plain, _ := d.openAndRead(cfg, nil, 1)
		cfg.text = text.WithTypedValues(text.Config{}, true)
		r := d.openReader(d.newTap(cfg), nil)
		var err error
		out, _, err = r.Next(d.Context())
		d.must(err)
		r.Close()
		if expect(cfg.Table+cfg.Query, out.Body); string(out.Buffers.Untyped(out.Body)) != plain[0] {
			d.Errorf("the text of %s differs from %s", out.Body, plain[0])
		}
	}
	lookup, err := Driver{}.OpenLookup(&postgresconfig.LookupSettings{URL: connector.URL(d.server.URL()), Table: "typed"}, "n", true)
	d.must(err)
	defer lookup.Close()
	var row []byte
	d.must(lookup.Select(d.Context(), []string{"1"}, func(_ int, found []byte) error { row = found; return nil }))
	expect("lookup", lookup.(connector.TypedLookupTable).RowType().AppendMarked(nil, row, docbuffer.NewMarker(1)))

	// A function spells a duration in a way that the server does not take.
	line := strings.Replace(string(out.Body), "Pg-P0DT79200S|-1 days +02:00:00", "Pp|-P1DT0.5S", 1)
	line = strings.Replace(line, `{"n":1,`, `{"n":1.0,`, 1)
	cfg := table.Config{Table: "typed_copy", Rows: connector.RowsFromPython}
	for name := range strings.FieldsSeq("n whole price word at took") {
		cfg.Columns = append(cfg.Columns, table.Column{Name: name, JSON: name})
	}
	sink, err := NewSink(d.server.URL(), cfg)
	d.must(err)
	defer sink.Close()
	_, err = sink.Load(d.Context(), 1)
	d.must(err)
	converted := stream.Out{Body: out.Buffers.Untyped([]byte(line)), Buffers: out.Buffers.AfterConversion([][]byte{[]byte(line)})}
	d.must(sink.Write(d.Context(), []stream.Record{{Out: converted}}, stream.Seen{}))
	got := d.queryStrings(`SELECT concat_ws(', ', pg_typeof(n), pg_typeof(whole), pg_typeof(price), pg_typeof(word), pg_typeof(at), price, took) FROM typed_copy`)
	if want := "double precision, double precision, numeric, text, timestamp with time zone, 9.50, -1 days -00:00:00.5"; got[0] != want {
		d.Errorf("the sink has stored %s, want %s", got[0], want)
	}
}
