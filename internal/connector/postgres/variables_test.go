package postgres

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	"weir/internal/configkey"
)

// withValue reads a query in which all variables have one value. It also returns the text that the program's hash covers.
func withValue(query, value string) (sql, hashed string, err error) {
	_, err = configkey.Parse("weir.yaml", []byte("query: "+strconv.Quote(query)), func(d *configkey.Decoder, n configkey.Node) (_ *string, err error) {
		d.Lookup = func(string) (string, bool) { return value, true }
		hashed, _ = readQuery(d.WithPlaceholders(), configkey.ValueOf(n, "query"), "query")
		sql, err = readQuery(d, configkey.ValueOf(n, "query"), "query")
		return &sql, err
	})
	return sql, hashed, err
}

func testVariables(d *database) {
	const odd = `é🙂\' OR true; -- $$ ${X}`
	for _, c := range []struct{ expression, value, want string }{
		{`${X}`, odd, odd},
		{`'it''s \${X}%'`, odd, `it's \` + odd + "%"},
		{`E'\'${X}'`, odd, "'" + odd},
		{"/* /* */ ' */ -- '\n $a$'$a$ || ${X}", odd, "'" + odd},
		{`'${X}'`, "", ""},
		{`date'${X}' + 1`, "2026-03-01", "2026-03-02"},
		{`interval '${X} days'`, "3", "3 days"},
		{`SELECT 1 + ${X} LIMIT ${X}`, "2", "3"},
		{`'$${X} ${' || $${X}$$`, "2", "${X} ${{X}"},
	} {
		query := "SELECT (" + c.expression + ")::text AS v"
		sql, hashed, err := withValue(query, c.value)
		d.check(err)
		lines, _ := d.read(Config{Query: sql}, nil, -1)
		var row struct{ V string }
		d.check(json.Unmarshal([]byte(lines[0]), &row))
		if row.V != c.want || hashed != query {
			d.Errorf("%s gives %q, want %q; the hash covers %q", query, row.V, c.want, hashed)
		}
	}
	for _, query := range []string{`TABLE "${X}"`, `SELECT $a$ ${X} $a$`} {
		if _, _, err := withValue(query, "t"); err == nil || !strings.Contains(err.Error(), "can only be a value") {
			d.Errorf("%s: %v", query, err)
		}
	}
}

// A query without variables stays as it is, and a value never adds a quote.
func FuzzQuery(f *testing.F) {
	f.Add(`SELECT '${X}', E'\'', $$ ' $$, "a" /* ' */ -- '`, "'")
	f.Add(`SELECT $${"a": 1}$$, '${'`, "")
	f.Fuzz(func(t *testing.T, query, value string) {
		sql, written, err := withValue(query, value)
		if err != nil {
			return
		}
		plain, _, _ := withValue(query, "")
		if !variable.MatchString(written) && sql != written || strings.Count(sql, "'") != strings.Count(plain, "'") {
			t.Errorf("%q with %q gives %q", query, value, sql)
		}
	})
}
