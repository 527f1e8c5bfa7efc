package postgres

// This file reads a table's definition from the system catalog, and chooses the order in which the tap reads it.

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"weir/internal/base/colname"
)

// tableInfo describes how the tap pages through a table. The tap reads rows in the order of a sort key, and remembers the
// last key as its position. The sort key starts with the cursor, which here is not an SQL cursor. It is the list of columns
// whose values grow with each new row: those in the setting "cursor", or else the primary key.
type tableInfo struct {
	quotedName string
	// sortKey is the cursor, followed by the other columns of a unique key if the table has one.
	sortKey []tableColumn
	// isBaseTable is false for views and similar relations, whose rows have no xmin system column.
	isBaseTable        bool
	keyIsUnique        bool // no two rows have the same sortKey
	cursorIsPrimaryKey bool // all columns of the cursor belong to the primary key
	// mayGetLateTies is true if a new row can tie with one that was already read, in the first column of the sort key, as two
	// rows can have the same timestamp. Such a late tie may sort at or before the tap's position, where paging by key would
	// miss it. The tap therefore finds it by its xmin, the ID of the inserting transaction.
	mayGetLateTies   bool
	indexedPrefixLen int // length of the longest prefix of sortKey that an index covers
	// identityHash covers the table's OID and the sort key's collations. It is stored in positions, so that the tap notices
	// if the table is replaced or sorts differently. It is never 0.
	identityHash  int64
	orderingRisks // reasons why rows may enter the table out of cursor order
}

// tableColumn describes a column of a table, as found in pg_attribute.
type tableColumn struct {
	attnum, name string
	typeName     string // without a length modifier
	baseTypeName string // like typeName, but a domain is resolved to its base type
	typeCategory string // pg_type.typcategory
	collation    string
	nullable     bool
	// operators are the operators by which ORDER BY sorts the column, for <, <=, =, >= and >. If it is empty, the
	// built-in operators apply.
	operators []string
}

// Values of pg_type.typcategory.
const (
	categoryNumber = "N"
	categoryTime   = "D"
)

// tableIndex describes an index that the server can use for sorting.
type tableIndex struct {
	attnums []string // attribute numbers of the key columns; "0" stands for an expression
	unique  bool
	primary bool
}

// partitionTreeCTE is a WITH clause that defines "tree" as the OIDs of the table $1 and all its partitions.
const partitionTreeCTE = `WITH RECURSIVE tree (oid) AS (SELECT $1::regclass::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid) `

func quoteIdent(name string) string { return pgx.Identifier{name}.Sanitize() }

// resolveTable returns the quoted name of the configured table. It first looks for the schema and table names exactly as
// they are written, and then in lower case.
func (s *session) resolveTable(ctx context.Context) (string, error) {
	quoteName := func(name string) []byte { return []byte(pgx.Identifier(strings.Split(name, ".")).Sanitize()) }
	dot := strings.IndexByte(s.Table, '.') + 1
	schema, name := s.Table[:dot], s.Table[dot:]
	found, err := s.queryRow(ctx, `SELECT coalesce(to_regclass($1), to_regclass($2), to_regclass($3), to_regclass($4))`, quoteName(s.Table),
		quoteName(schema+strings.ToLower(name)), quoteName(strings.ToLower(schema)+name), quoteName(strings.ToLower(s.Table)))
	if err != nil {
		return "", err
	}
	return cmp.Or(found[0], string(quoteName(s.Table))), nil // If there is no such table, the next statement fails with the server's own message.
}

// loadTableInfo reads the definition of the configured table from the catalog.
func (s *session) loadTableInfo(ctx context.Context) (*tableInfo, error) {
	quotedName, err := s.resolveTable(ctx)
	if err != nil {
		return nil, err
	}
	info := &tableInfo{quotedName: quotedName}
	// This SELECT locks the table, so that no other table can take its name while the catalog is read.
	if _, err := s.queryRows(ctx, "SELECT FROM "+info.quotedName+" LIMIT 0"); err != nil {
		return nil, err
	}
	// Get whether the relation is a table, whether other tables inherit from it, and its OID.
	classRow, err := s.queryRow(ctx, `SELECT relkind IN ('r', 'p'), relkind = 'r' AND relhassubclass, oid
		FROM pg_class WHERE oid = $1::regclass`, []byte(info.quotedName))
	if err != nil {
		return nil, err
	}
	columns, err := s.loadColumns(ctx, info.quotedName)
	if err != nil {
		return nil, err
	}
	indexes, err := s.loadIndexes(ctx, info.quotedName)
	if err != nil {
		return nil, err
	}
	if err := info.chooseSortKey(s.Cursor, columns, indexes); err != nil {
		return nil, err
	}
	// A unique index does not cover the rows of tables that inherit from this one, so with such tables no key is unique.
	info.isBaseTable, info.keyIsUnique = classRow[0] == "t", info.keyIsUnique && classRow[1] == "f"
	// Rows cannot tie in the first column if that column alone is unique. Ties are not considered without a configured cursor.
	info.mayGetLateTies = info.isBaseTable && len(s.Cursor) > 0 && (len(info.sortKey) > 1 || !info.keyIsUnique)
	identity := classRow[2]
	for _, col := range info.sortKey {
		identity += " " + col.collation
	}
	info.identityHash = int64(crc32.ChecksumIEEE([]byte(identity))) + 1 // 0 stands for a position that has no hash
	info.orderingRisks, err = s.loadOrderingRisks(ctx, info)
	return info, err
}

// loadColumns returns the columns of a table. It finds a column's comparison operators the way ORDER BY does, in
// the default B-tree operator class of its type, because a bare name such as < might resolve to another operator.
func (s *session) loadColumns(ctx context.Context, table string) (columns []tableColumn, err error) {
	rows, err := s.queryRows(ctx, `WITH RECURSIVE columns (number, type) AS (
			SELECT attnum, atttypid FROM pg_attribute WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped
			UNION ALL SELECT number, typbasetype FROM columns JOIN pg_type t ON t.oid = type WHERE typtype = 'd')
		SELECT attnum, attname, format_type(atttypid, -1), format_type(type, -1), typcategory, attcollation, attnotnull,
			(SELECT coalesce(json_agg(format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) ORDER BY amopstrategy), '[]')
				FROM pg_opclass JOIN pg_am m ON m.oid = opcmethod JOIN pg_amop ON amopfamily = opcfamily JOIN pg_operator o ON o.oid = amopopr
				WHERE amname = 'btree' AND opcdefault AND opcintype = type AND amoplefttype = type AND amoprighttype = type)
		FROM columns JOIN pg_type t ON t.oid = type AND typtype <> 'd' JOIN pg_attribute ON attrelid = $1::regclass AND attnum = number`, []byte(table))
	for _, r := range rows {
		col := tableColumn{attnum: r[0], name: r[1], typeName: r[2], baseTypeName: r[3], typeCategory: r[4], collation: r[5], nullable: r[6] == "f"}
		if err := json.Unmarshal([]byte(r[7]), &col.operators); err != nil {
			return nil, err
		}
		columns = append(columns, col)
	}
	return columns, err
}

// loadIndexes returns the sortable indexes of a table: the primary key first, then the others from the shortest on.
// It omits an index whose collation or operator class differs from that of its columns, because even if such an
// index is unique, it may hold values that ORDER BY treats as equal.
func (s *session) loadIndexes(ctx context.Context, table string) (indexes []tableIndex, err error) {
	rows, err := s.queryRows(ctx, `SELECT array_to_string((indkey::int2[])[:indnkeyatts - 1], ' '), indisunique, indisprimary
		FROM pg_index JOIN pg_class c ON c.oid = indexrelid
		WHERE indrelid = $1::regclass AND indisvalid AND indpred IS NULL AND pg_indexam_has_property(relam, 'can_order')
			AND NOT EXISTS (SELECT FROM generate_series(0, indnkeyatts - 1) n JOIN pg_opclass o ON o.oid = indclass[n]
				JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[n] WHERE attcollation <> indcollation[n] OR NOT opcdefault)
		ORDER BY indisprimary DESC, indnkeyatts, indkey::text`, []byte(table))
	for _, r := range rows {
		indexes = append(indexes, tableIndex{strings.Fields(r[0]), r[1] == "t", r[2] == "t"})
	}
	return indexes, err
}

// respellForCursor returns the names that the columns and the cursor have in a row's JSON. As in SQL, a name in the cursor
// may stand for its lower-case form, which the field then keeps. Any other letter case gives way to that of the cursor.
func respellForCursor(columns, cursor []string) (fields, cursorFields []string, err error) {
	for _, name := range cursor {
		if lower := strings.ToLower(name); !slices.Contains(columns, name) && slices.Contains(columns, lower) {
			name = lower
		}
		cursorFields = append(cursorFields, name)
	}
	if fields, err = colname.Respell(columns, cursorFields); err != nil {
		return nil, nil, configErrorf("it %v", err)
	}
	return fields, cursorFields, nil
}

// chooseSortKey sets sortKey, keyIsUnique and indexedPrefixLen. It extends the cursor by the columns of a unique
// index, unless the cursor is unique by itself.
func (info *tableInfo) chooseSortKey(cursor []string, columns []tableColumn, indexes []tableIndex) error {
	var names []string
	for _, col := range columns {
		names = append(names, col.name)
	}
	fields, cursorFields, err := respellForCursor(names, cursor)
	if err != nil {
		return err
	}
	for _, name := range cursorFields {
		i := slices.Index(fields, name)
		if i < 0 {
			return configErrorf("it has no column %s, which is listed in cursor", name)
		}
		info.sortKey = append(info.sortKey, columns[i])
	}
	if len(cursor) == 0 && (len(indexes) == 0 || !indexes[0].primary) {
		return configErrorf("it has no primary key: name the columns to read it by with cursor, or set cursor: none to read all of it in each run")
	}
	info.cursorIsPrimaryKey = len(indexes) > 0 && indexes[0].primary &&
		!slices.ContainsFunc(info.sortKey, func(col tableColumn) bool { return !slices.Contains(indexes[0].attnums, col.attnum) })
	var tieBreakers []tableColumn
	for _, idx := range indexes {
		if extra, ok := idx.tieBreakingColumns(info.sortKey, columns); ok && (!info.keyIsUnique || len(extra) == 0) {
			info.keyIsUnique, tieBreakers = true, extra
		}
	}
	info.sortKey = append(info.sortKey, tieBreakers...)
	for _, idx := range indexes {
		n := 0
		for n < min(len(idx.attnums), len(info.sortKey)) && idx.attnums[n] == info.sortKey[n].attnum {
			n++
		}
		info.indexedPrefixLen = max(info.indexedPrefixLen, n)
	}
	return nil
}

// tieBreakingColumns returns the columns of the index that are not in cursor, and whether the cursor together with those
// columns identifies a row. That is not so if the index adds an expression or a nullable column.
func (idx tableIndex) tieBreakingColumns(cursor, columns []tableColumn) (extra []tableColumn, unique bool) {
	for _, attnum := range idx.attnums {
		matches := func(col tableColumn) bool { return col.attnum == attnum }
		switch i := slices.IndexFunc(columns, matches); {
		case slices.ContainsFunc(cursor, matches):
		case i < 0 || columns[i].nullable:
			return nil, false
		default:
			extra = append(extra, columns[i])
		}
	}
	return extra, idx.unique
}

// joinColumnNames returns a comma-separated list of column names. format is unquotedName for messages, and
// quoteIdent or qualifiedName for SQL.
func joinColumnNames(columns []tableColumn, format func(string) string) string {
	var names []string
	for _, col := range columns {
		names = append(names, format(col.name))
	}
	return strings.Join(names, ", ")
}

func unquotedName(name string) string { return name }

// qualifiedName returns the SQL reference to a column of the table, which the tap's queries give the alias r.
func qualifiedName(name string) string { return "r." + quoteIdent(name) }

// keyHash identifies the sort key. The key values in a stored position are valid only while this hash is unchanged.
func (info *tableInfo) keyHash() uint32 {
	return crc32.ChecksumIEEE(fmt.Append(nil, joinColumnNames(info.sortKey, quoteIdent), info.mayGetLateTies))
}

// upperBoundColumns returns the columns of a scan's upper bound. Before each scan for new rows, the tap notes the greatest
// value of these columns, and then reads only up to it. If late ties are possible, the bound has only the first key
// column, and the rows that tie in it are told apart by their xmin.
func (info *tableInfo) upperBoundColumns() []tableColumn {
	if info.mayGetLateTies {
		return info.sortKey[:1]
	}
	return info.sortKey
}
