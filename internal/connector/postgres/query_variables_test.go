package postgres

import (
	"encoding/json"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"weir/internal/configkey"
	"weir/internal/connector/postgres/postgresconfig"
)

// decodeQueryWithValue decodes a query in which every variable has the given value. It also returns the text that
// the hash of the program covers.
func decodeQueryWithValue(query, value string) (sql, hashed string, err error) {
	yaml := "url: postgres://localhost/db\nquery: " + strconv.Quote(query)
	_, err = configkey.Parse("weir.yaml", []byte(yaml), func(d *configkey.Decoder, n configkey.Node) (*postgresconfig.TapSettings, error) {
		d.Lookup = func(string) (string, bool) { return value, true }
		if settings, err := postgresconfig.TapKind.Type.Read(d.WithPlaceholders(), n, "postgres"); err == nil {
			hashed = settings.Query
		}
		settings, err := postgresconfig.TapKind.Type.Read(d, n, "postgres")
		if err == nil {
			sql = settings.Query
		}
		return settings, err
	})
	return sql, hashed, err
}

func TestDefaultInQueryIsAValue(t *testing.T) {
	for withDefault, plain := range map[string]string{`SELECT ${X:-a\b; --}`: `SELECT ${X}`, `SELECT '\${X:-a\b; --}%'`: `SELECT '\${X}%'`} {
		got, _, err := decodeQueryWithValue(withDefault, "")
		if want, _, _ := decodeQueryWithValue(plain, `a\b; --`); got != want || err != nil {
			t.Errorf("%s gives %s (%v), want %s", withDefault, got, err, want)
		}
	}
}

func testQueryVariables(d *testDatabase) {
	const hostile = `é🙂\' OR true; -- $$ ${X}`
	for _, c := range []struct{ expression, value, want string }{
		{`${X}`, hostile, hostile},
		{`'it''s \${X}%'`, hostile, `it's \` + hostile + "%"},
		{`E'\'${X}'`, hostile, "'" + hostile},
		{"/* /* */ ' */ -- '\n $a$'$a$ || ${X}", hostile, "'" + hostile},
		{`'${X}'`, "", ""},
		{`date'${X}' + 1`, "2026-03-01", "2026-03-02"},
		{`interval '${X} days'`, "3", "3 days"},
		{`SELECT 1 + ${X} LIMIT ${X}`, "2", "3"},
		{`'$${X} ${' || $${X}$$`, "2", "${X} ${{X}"},
	} {
		query := "SELECT (" + c.expression + ")::text AS v"
		sql, hashed, err := decodeQueryWithValue(query, c.value)
		d.must(err)
		lines, _ := d.openAndRead(Config{Query: sql}, nil, -1)
		var row struct{ V string }
		d.must(json.Unmarshal([]byte(lines[0]), &row))
		if row.V != c.want || hashed != query {
			d.Errorf("%s gives %q, want %q; the hash covers %q", query, row.V, c.want, hashed)
		}
	}
	for _, query := range []string{`TABLE "${X}"`, `SELECT $a$ ${X} $a$`} {
		if _, _, err := decodeQueryWithValue(query, "t"); err == nil || !strings.Contains(err.Error(), "can only be a value") {
			d.Errorf("%s: %v", query, err)
		}
	}
}

// FuzzQuery checks that a query without variables is left unchanged, and that a value never adds a quote.
func FuzzQuery(f *testing.F) {
	f.Add(`SELECT '${X}', E'\'', $$ ' $$, "a" /* ' */ -- '`, "'")
	f.Add(`SELECT $${"a": 1}$$, '${'`, "")
	variablePattern := regexp.MustCompile(configkey.VariableSyntax)
	f.Fuzz(func(t *testing.T, query, value string) {
		sql, written, err := decodeQueryWithValue(query, value)
		if err != nil {
			return
		}
		plain, _, _ := decodeQueryWithValue(query, "")
		if !variablePattern.MatchString(written) && sql != written || strings.Count(sql, "'") != strings.Count(plain, "'") {
			t.Errorf("%q with %q gives %q", query, value, sql)
		}
	})
}
