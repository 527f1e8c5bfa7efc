package postgres

// This file builds the WHERE clauses with which the tap pages through a table. It does no I/O.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// rowFilter builds the FROM and WHERE clauses of a SELECT on the tap's table, which has the alias r. Values that came
// from the table are always passed as parameters.
//
// The tap polls the table, and reads new rows in the order of a sort key, which may have several columns. One such scan
// is a round. The end of a round is fixed when it starts, and is called a bound (roundBound). A bound has two parts:
//
//   - key is the greatest key in the table at that time.
//   - xmax is the first transaction ID that the snapshot did not see.
//
// A tablePosition holds the bound of the previous round (lower), that of the current round (upper), and the last key read.
//
// In some tables, a row that is inserted later can tie with a bound in the first column of the key, for example by
// having the same timestamp. Its other columns may sort before the bound, so its key does not show that it is new. Such a
// row is a late tie, and tableInfo.mayGetLateTies says whether the table can have any. If so, the key of a bound has only
// the first column. A row that ties with it counts as new if the row's xmin, the ID of the transaction that wrote it,
// is at least the bound's xmax.
type rowFilter struct {
	*tableInfo
	snapshotXmax int64 // first transaction ID that the current snapshot does not see as finished
	conditions   []string
	args         [][]byte
}

// fromClause returns the part of the statement that follows the select list.
func (f *rowFilter) fromClause() string {
	return " FROM " + f.quotedName + " r WHERE " + strings.Join(append(f.conditions, "true"), " AND ")
}

// where adds a condition, and returns f for chaining.
func (f *rowFilter) where(format string, args ...any) *rowFilter {
	f.conditions = append(f.conditions, fmt.Sprintf(format, args...))
	return f
}

// compareKey returns a condition that compares the leading sort key columns with the values of key, and adds those
// values to the parameters.
func (f *rowFilter) compareKey(operator string, key rowKey) string {
	var params []string
	for i, value := range key.values() {
		f.args = append(f.args, []byte(value))
		params = append(params, fmt.Sprintf("$%d::%s", len(f.args), f.sortKey[i].typeName))
	}
	return comparisonSQL(f.sortKey[:len(params)], operator, params)
}

// comparisonSQL returns a lexicographic comparison of columns with params. The form (a, b) > ($1, $2) makes the best use
// of an index, but it names one operator for all columns. If the types of the columns need different operators, the
// comparison is expanded column by column.
func comparisonSQL(columns []tableColumn, operator string, params []string) string {
	firstOperator := columns[0].operatorFor(operator)
	if !slices.ContainsFunc(columns, func(col tableColumn) bool { return col.operatorFor(operator) != firstOperator }) {
		return fmt.Sprintf("(%s) %s (%s)", joinColumnNames(columns, qualifiedName), firstOperator, strings.Join(params, ", "))
	}
	strictOperator := operator[:1]
	return fmt.Sprintf("(%s AND (%s OR %s))", comparisonSQL(columns[:1], strictOperator+"=", params[:1]),
		comparisonSQL(columns[:1], strictOperator, params[:1]), comparisonSQL(columns[1:], operator, params[1:]))
}

// btreeStrategies lists the five comparisons that a B-tree index supports. Postgres calls them strategies, and numbers
// them in this order.
var btreeStrategies = []string{"<", "<=", "=", ">=", ">"}

// operatorFor returns the schema-qualified operator that implements one of btreeStrategies for the column.
func (c tableColumn) operatorFor(strategy string) string {
	if len(c.operators) != len(btreeStrategies) { // The column has no operators of its own, so use the built-in one.
		return "OPERATOR(pg_catalog." + strategy + ")"
	}
	return c.operators[slices.Index(btreeStrategies, strategy)]
}

// writtenSince returns a condition that holds for rows written by transaction xid or a later one. The arithmetic is
// modulo 2^32, because the xmin of a row has only the low 32 bits of the transaction ID.
func (f *rowFilter) writtenSince(xid int64) string {
	switch xidsSince := f.snapshotXmax - xid; {
	case xidsSince == 0:
		return "false"
	case xidsSince < 0: // xid is in the future, so this is a different server and any row may be new
		return "true"
	default:
		return fmt.Sprintf("(r.xmin::text::int8 - %d) & 4294967295 < %d", xid, xidsSince)
	}
}

// afterBound selects the rows after the bound b. If lastKey is not empty, the rows must also sort after that key.
func (f *rowFilter) afterBound(b roundBound, lastKey rowKey) *rowFilter {
	switch { // Use a single lower limit. Given two, the server might start its index scan at the wrong one.
	case lastKey != "":
		f.where("%s", f.compareKey(">", lastKey))
	case b.key != "" && f.mayGetLateTies:
		f.where("%s", f.compareKey(">=", b.key))
	case b.key != "":
		f.where("%s", f.compareKey(">", b.key))
	}
	// A row that ties with the bound comes after it only if it was written later.
	if b.key != "" && f.mayGetLateTies {
		f.where("(%s OR %s)", f.compareKey(">", b.key), f.writtenSince(b.xmax))
	}
	return f
}

// upToBound selects the rows up to and including the bound b.
func (f *rowFilter) upToBound(b roundBound) *rowFilter {
	// Exclude the late ties, which belong to the next round. There are none if the snapshot still has the bound's xmax.
	if f.where("%s", f.compareKey("<=", b.key)); f.mayGetLateTies && f.snapshotXmax != b.xmax {
		f.where("(%s OR NOT %s)", f.compareKey("<", b.key), f.writtenSince(b.xmax))
	}
	return f
}

// beforePosition selects the rows that a reader which resumes at pos will never read, even if they are new, because
// their keys sort before the point at which it resumes. pos must not be at the start of the table.
func (f *rowFilter) beforePosition(pos tablePosition) *rowFilter {
	last := cmp.Or(pos.lastKey, pos.lower.key)
	if f.mayGetLateTies {
		return f.where("%s", f.compareKey("<", newRowKey(last.values()[:1])))
	}
	return f.where("%s", f.compareKey("<=", last))
}

// restOfRound selects the rows of the current round that come after pos.
func (f *rowFilter) restOfRound(pos tablePosition) *rowFilter {
	return f.afterBound(pos.lower, pos.lastKey).upToBound(pos.upper)
}
