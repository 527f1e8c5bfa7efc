package postgres

import (
	"context"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/table"
	"weir/stream"
)

func testSinkChoosesColumnTypes(d *testDatabase) {
	source := connector.InputTable{Columns: []connector.Column{
		{Name: "day", Type: "date"}, {Name: "weight", Type: "double"}, {Name: "absent", Type: "timestamptz"},
		{Name: "halved", Type: "integer"}, {Name: "padded", Type: "integer"}, {Name: "price", Type: "decimal(9,2)"},
	}}
	cfg := table.Config{Table: "created", InputTables: func(context.Context, int) ([]connector.InputTable, error) {
		return []connector.InputTable{source}, nil
	}}
	for name := range strings.FieldsSeq("day weight absent halved padded price total flag tags mixed empty") {
		cfg.Columns = append(cfg.Columns, table.Column{Name: name, JSON: name})
	}
	s, err := NewSink(d.server.URL(), cfg)
	d.must(err)
	defer s.Close()
	_, err = s.Load(d.Context(), 1)
	d.must(err)
	const lines = `{"day":"2026-01-02","weight":"NaN","halved":1,"padded":"007","price":1.2345,"total":9,"flag":true,"tags":[1],"mixed":1}
{"weight":1.5,"halved":1.5,"total":10,"flag":false,"tags":{"a":1},"mixed":"a","empty":null}`
	d.must(s.Write(d.Context(), []stream.Record{{Out: stream.Out{Body: []byte(lines)}}}, stream.Seen{}))

	got := d.queryStrings(`SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'created'::regclass AND attnum > 2 ORDER BY attnum`)
	const want = "date, double precision, timestamp with time zone, numeric, text, numeric, numeric, boolean, jsonb, text, text"
	if strings.Join(got, ", ") != want {
		d.Errorf("got the types %q, want %s", got, want)
	}
	if got := d.queryStrings(`SELECT concat_ws(' ', max(total), max(price), max(padded)) FROM created`)[0]; got != "10 1.2345 007" {
		d.Errorf("got the values %s", got)
	}
}
