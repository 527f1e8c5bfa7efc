package postgres

import (
	"bytes"
	"io"
	"log/slog"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// Each value of a table must fit the Parquet type that its column is given.
func TestTypesReachParquet(t *testing.T) {
	tier.In(t, tier.E2E)
	d := connectAsOwner(t, servertest.Postgres(t))
	d.exec(`CREATE USER reader PASSWORD 'hidden'`, `ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader`)
	var selected, wantTypes, wantValues []string
	for i, c := range [][3]string{
		{`1::int2`, "smallint", `1`},
		{`0.1::float4`, "real", `0.10000000149011612`},
		{`'NaN'::float8`, "double", `"NaN"`},
		{`12345678901234567890.5::numeric(30,2)`, "decimal(30,2)", `12345678901234567890.50`},
		{`1200::numeric(2,-2)`, "decimal(4,0)", `1200`},
		{`1.5::numeric`, "", `1.5`},
		{`'\x41ff'::bytea`, "bytea", `"A\\xFF"`},
		{`'0044-03-15 BC'::date`, "date", `"0044-03-15 (BC)"`},
		{`'0044-03-15 12:00:00.5+00 BC'::timestamptz`, "timestamptz", `"0044-03-15 (BC) 12:00:00.5+00"`},
		{`'infinity'::timestamp`, "timestamp", `"infinity"`},
		{`'24:00'::time`, "time", `"24:00:00"`},
		{`'{2026-01-02,NULL}'::date[]`, "date[]", `["2026-01-02",null]`},
		{`'{1.25}'::numeric(5,2)[]`, "decimal(5,2)[]", `[1.25]`},
		{`'{"a": 1}'::jsonb`, "json", `{"a":1}`},
		{`md5('')::uuid`, "uuid", `"d41d8cd9-8f00-b204-e980-0998ecf8427e"`},
	} {
		name := string(rune('a' + i))
		selected, wantTypes, wantValues = append(selected, c[0]+" AS "+name), append(wantTypes, c[1]), append(wantValues, `"`+name+`":`+c[2])
	}
	d.exec("CREATE TABLE typed AS SELECT "+strings.Join(selected, ", "), "ALTER TABLE typed ADD PRIMARY KEY (a)")
	for _, cfg := range []Config{{Table: "Typed"}, {Query: "SELECT * FROM typed;"}} {
		tables, err := connector.TapCapabilitiesOf(d.newTap(cfg)).DescribeTables(t.Context(), 1)
		d.must(err)
		for i, c := range tables[0].Columns {
			if c.Type != wantTypes[i] {
				t.Errorf("%s has the type %q, want %q", selected[i], c.Type, wantTypes[i])
			}
		}
		lines, _ := d.openAndRead(cfg, nil, 1)
		encoding := parquet.NewInputEncoding(nil)
		d.must(encoding.ChooseSchema([][]byte{[]byte(lines[0])}, nil, tables, slog.New(slog.DiscardHandler)))
		rows := encoding.NewRowBuffer()
		d.must(rows.Add([]byte(lines[0]), nil))
		file, err := rows.Finish()
		d.must(err)
		got, err := io.ReadAll(parquet.NewReader(parquet.Input{File: bytes.NewReader(file), Size: int64(len(file))}))
		if want := "{" + strings.Join(wantValues, ",") + "}\n"; string(got) != want || err != nil {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
	}
}
