package spec

import (
	"slices"
	"strings"
	"time"
)

// pollMax is the longest time between two looks at a table.
const pollMax = 24 * time.Hour

// PostgresTap reads rows of Postgres. Either Table or Query is set.
type PostgresTap struct {
	URL    URL
	Table  string        `json:",omitempty"` // NAME or SCHEMA.NAME
	Cursor []string      `json:",omitempty"` // the columns by which Table is read; nil: its primary key
	Poll   time.Duration `json:",omitempty"` // between two looks for new rows of Table; 0: one pass
	Query  string        `json:",omitempty"` // as it was written: no variable is put in
}

func (d *decoder) postgresTap(n yamlNode) (*PostgresTap, error) {
	var t PostgresTap
	err := d.mapping(n, "postgres", keys{
		"url":    d.address(&t.URL, "postgres", "postgresql"),
		"table":  into(&t.Table, d.relation),
		"cursor": into(&t.Cursor, d.cursor),
		"poll":   upTo(&t.Poll, d.duration, pollMax),
		"query":  withKey(&t.Query, d.text),
	})
	switch seen := keysOf(n); {
	case err != nil:
	case t.URL == "" || t.Table == "" && t.Query == "":
		err = d.fail(n, "postgres needs url, and table or query, as in {url: 'postgres://${USER}:${PASSWORD}@db.example/app', table: orders}")
	case t.Table != "" && t.Query != "":
		err = d.fail(seen["query"], "postgres has table and query: leave one out")
	case t.Query != "" && t.Cursor != nil:
		err = d.fail(seen["cursor"], "postgres has cursor, which goes with table: make a view of the query, and name that as the table")
	case t.Query != "" && t.Poll > 0:
		err = d.fail(seen["poll"], "postgres has poll, which goes with table: make a view of the query, and name that as the table")
	}
	return &t, err
}

// relation reads the name of a table that exists, which may have any characters but a dot.
func (d *decoder) relation(n yamlNode) (string, error) {
	s, err := d.text(n, "table")
	parts := strings.Split(s, ".")
	if err == nil && (len(parts) > 2 || slices.ContainsFunc(parts, func(p string) bool { return p == "" || len(p) > tableBytesMax })) {
		err = d.fail(n, "table is %q: write it as NAME or SCHEMA.NAME, each of %d bytes at most", clip(s), tableBytesMax)
	}
	return s, err
}

// cursor reads the name of a column, or a list of them.
func (d *decoder) cursor(n yamlNode) ([]string, error) {
	if _, one := scalar(n); one {
		name, err := d.text(n, "cursor")
		return []string{name}, err
	}
	var before []string
	return items(d, n, "cursor", "[updated_at, id]", func(v yamlNode) (string, error) {
		name, err := d.text(v, "a column of cursor")
		if err == nil && slices.Contains(before, name) {
			err = d.fail(v, "cursor has %s twice", clip(name))
		}
		before = append(before, name)
		return name, err
	})
}

func postgresTapSchema() schema {
	return objectOf(properties{
		"url":    textValue.says("The database, as in postgres://USER:${PASSWORD}@HOST/DB."),
		"table":  textValue.says("The table or view, as NAME or SCHEMA.NAME."),
		"cursor": oneOrListOf(textValue).says("The columns whose values grow with each new or changed row (default: the primary key)."),
		"poll":   textValue.says("The time between two looks for new rows, as in 5s (default: one pass)."),
		"query":  textValue.says("A SELECT that is read once, in place of a table."),
	}, "url").says("Reads rows of Postgres as JSON objects.")
}

func (t *PostgresTap) endless() bool { return t != nil && t.Poll > 0 }
