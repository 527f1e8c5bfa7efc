package postgres

// What the catalog says about a table.

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// layout says how a table is read.
type layout struct {
	table    string      // quoted
	key      []attribute // the order of the rows: the cursor, and then a unique key where the table has one
	stored   bool        // it is no view or the like, so its rows have xmin
	unique   bool        // no two rows have the same key
	ties     bool        // a new row may sort before the last one, with the same value in the first column
	indexed  int         // how many of the key's first columns an index has
	identity int64       // as in a mark
	risks
}

// attribute is a column of a table.
type attribute struct {
	number, name string
	kind         string // its type, without a length
	base         string // the same, but of a domain its base type
	category     string // of the type
	collation    string
	nullable     bool
	operators    []string // by which ORDER BY sorts it, in the order of strategies; none: they are built in
}

// These are values of pg_type.typcategory.
const (
	categoryNumber = "N"
	categoryTime   = "D"
)

// index is an index by which the server can sort.
type index struct {
	columns []string // their numbers; 0 is an expression
	unique  bool
	primary bool
}

// tree selects the table $1 and its partitions.
const tree = `WITH RECURSIVE tree (oid) AS (SELECT $1::regclass::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid) `

func quote(name string) string { return pgx.Identifier{name}.Sanitize() }

// layout looks at the table. Each name is as it was written, unless only its lower case is there.
func (s *session) layout(ctx context.Context) (*layout, error) {
	spell := func(name string) []byte { return []byte(pgx.Identifier(strings.Split(name, ".")).Sanitize()) }
	l := &layout{table: string(spell(s.Table))}
	dot := strings.IndexByte(s.Table, '.') + 1
	schema, name := s.Table[:dot], s.Table[dot:]
	found, err := s.row(ctx, `SELECT coalesce(to_regclass($1), to_regclass($2), to_regclass($3), to_regclass($4))`, spell(s.Table),
		spell(schema+strings.ToLower(name)), spell(strings.ToLower(schema)+name), spell(strings.ToLower(s.Table)))
	if err != nil {
		return nil, err
	}
	if found[0] != "" { // else the next statement says what is missing
		l.table = found[0]
	}
	// The lock keeps another table from taking the name while this one is looked at.
	if _, err := s.rows(ctx, "SELECT FROM "+l.table+" LIMIT 0"); err != nil {
		return nil, err
	}
	// The indexes of a table say nothing about the rows of tables that inherit from it.
	about, err := s.row(ctx, `SELECT relkind IN ('r', 'p'), relkind = 'r' AND relhassubclass, oid
		FROM pg_class WHERE oid = $1::regclass`, []byte(l.table))
	if err != nil {
		return nil, err
	}
	columns, err := s.attributes(ctx, l.table)
	if err != nil {
		return nil, err
	}
	indexes, err := s.indexes(ctx, l.table)
	if err != nil {
		return nil, err
	}
	if err := l.chooseKey(s.Cursor, columns, indexes); err != nil {
		return nil, err
	}
	l.stored, l.unique = about[0] == "t", l.unique && about[1] == "f"
	l.ties = l.stored && len(s.Cursor) > 0 && (len(l.key) > 1 || !l.unique)
	identity := about[2]
	for _, a := range l.key {
		identity += " " + a.collation
	}
	l.identity = int64(crc32.ChecksumIEEE([]byte(identity))) + 1
	l.risks, err = s.risks(ctx, l)
	return l, err
}

// attributes finds a column's operators as ORDER BY does, in its type's default B-tree class. Their bare names might mean others.
func (s *session) attributes(ctx context.Context, table string) (columns []attribute, err error) {
	rows, err := s.rows(ctx, `WITH RECURSIVE columns (number, type) AS (
			SELECT attnum, atttypid FROM pg_attribute WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped
			UNION ALL SELECT number, typbasetype FROM columns JOIN pg_type t ON t.oid = type WHERE typtype = 'd')
		SELECT attnum, attname, format_type(atttypid, -1), format_type(type, -1), typcategory, attcollation, attnotnull,
			(SELECT coalesce(json_agg(format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) ORDER BY amopstrategy), '[]')
				FROM pg_opclass JOIN pg_am m ON m.oid = opcmethod JOIN pg_amop ON amopfamily = opcfamily JOIN pg_operator o ON o.oid = amopopr
				WHERE amname = 'btree' AND opcdefault AND opcintype = type AND amoplefttype = type AND amoprighttype = type)
		FROM columns JOIN pg_type t ON t.oid = type AND typtype <> 'd' JOIN pg_attribute ON attrelid = $1::regclass AND attnum = number`, []byte(table))
	for _, r := range rows {
		a := attribute{number: r[0], name: r[1], kind: r[2], base: r[3], category: r[4], collation: r[5], nullable: r[6] == "f"}
		if err := json.Unmarshal([]byte(r[7]), &a.operators); err != nil {
			return nil, err
		}
		columns = append(columns, a)
	}
	return columns, err
}

// indexes returns the primary key first, and then the shortest. A unique index with another collation or operator class than its columns
// have may hold values that ORDER BY takes for equal, so it is left out.
func (s *session) indexes(ctx context.Context, table string) (indexes []index, err error) {
	rows, err := s.rows(ctx, `SELECT array_to_string((indkey::int2[])[:indnkeyatts - 1], ' '), indisunique, indisprimary
		FROM pg_index JOIN pg_class c ON c.oid = indexrelid
		WHERE indrelid = $1::regclass AND indisvalid AND indpred IS NULL AND pg_indexam_has_property(relam, 'can_order')
			AND NOT EXISTS (SELECT FROM generate_series(0, indnkeyatts - 1) n JOIN pg_opclass o ON o.oid = indclass[n]
				JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[n] WHERE attcollation <> indcollation[n] OR NOT opcdefault)
		ORDER BY indisprimary DESC, indnkeyatts, indkey::text`, []byte(table))
	for _, r := range rows {
		indexes = append(indexes, index{strings.Fields(r[0]), r[1] == "t", r[2] == "t"})
	}
	return indexes, err
}

// chooseKey sets key, unique and indexed.
func (l *layout) chooseKey(cursor []string, columns []attribute, indexes []index) error {
	for _, name := range cursor {
		i := slices.IndexFunc(columns, func(a attribute) bool { return a.name == name })
		if i < 0 {
			i = slices.IndexFunc(columns, func(a attribute) bool { return a.name == strings.ToLower(name) })
		}
		if i < 0 {
			return badConfig("it has no column %s, which cursor names", name)
		}
		l.key = append(l.key, columns[i])
	}
	if len(cursor) == 0 && (len(indexes) == 0 || !indexes[0].primary) {
		return badConfig("it has no primary key: name the columns to read it by with cursor, or read it once with query")
	}
	var fewest []attribute
	for _, x := range indexes {
		if more, ok := x.beside(l.key, columns); ok && (!l.unique || len(more) == 0) {
			l.unique, fewest = true, more
		}
	}
	l.key = append(l.key, fewest...)
	for _, x := range indexes {
		n := 0
		for n < min(len(x.columns), len(l.key)) && x.columns[n] == l.key[n].number {
			n++
		}
		l.indexed = max(l.indexed, n)
	}
	return nil
}

// beside returns the columns that the index adds to a cursor, and whether all of them together tell rows apart.
func (x index) beside(cursor, columns []attribute) (more []attribute, unique bool) {
	for _, n := range x.columns {
		is := func(a attribute) bool { return a.number == n }
		switch i := slices.IndexFunc(columns, is); {
		case slices.ContainsFunc(cursor, is):
		case i < 0 || columns[i].nullable:
			return nil, false
		default:
			more = append(more, columns[i])
		}
	}
	return more, x.unique
}

// names lists columns for a person, or quoted for the server.
func names(columns []attribute, spell func(string) string) string {
	var all []string
	for _, a := range columns {
		all = append(all, spell(a.name))
	}
	return strings.Join(all, ", ")
}

func plain(name string) string { return name }

func qualified(name string) string { return "r." + quote(name) }

// how is a hash of what the keys in a mark mean.
func (l *layout) how() uint32 {
	return crc32.ChecksumIEEE(fmt.Append(nil, names(l.key, quote), l.ties))
}

// bounded returns the columns whose values a bound has.
func (l *layout) bounded() []attribute {
	if l.ties {
		return l.key[:1]
	}
	return l.key
}
