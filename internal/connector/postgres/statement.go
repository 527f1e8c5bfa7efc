package postgres

// The statements that read a table. Pure.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// statement gathers conditions on the rows r of a table. Values from the table are parameters.
type statement struct {
	*layout
	xid        int64 // the first transaction that the snapshot does not know to have ended
	conditions []string
	args       [][]byte
}

// from is the statement after its select list.
func (s *statement) from() string {
	return " FROM " + s.table + " r WHERE " + strings.Join(append(s.conditions, "true"), " AND ")
}

func (s *statement) where(format string, args ...any) *statement {
	s.conditions = append(s.conditions, fmt.Sprintf(format, args...))
	return s
}

// compare is a comparison of the key's first columns with some values.
func (s *statement) compare(operator string, k key) string {
	var params []string
	for i, value := range k.values() {
		s.args = append(s.args, []byte(value))
		params = append(params, fmt.Sprintf("$%d::%s", len(s.args), s.key[i].kind))
	}
	return comparison(s.key[:len(params)], operator, params)
}

// comparison compares columns in turn. A comparison of rows suits an index best, but has one operator's name for all columns.
func comparison(columns []attribute, operator string, params []string) string {
	own := columns[0].operator(operator)
	if !slices.ContainsFunc(columns, func(a attribute) bool { return a.operator(operator) != own }) {
		return fmt.Sprintf("(%s) %s (%s)", names(columns, qualified), own, strings.Join(params, ", "))
	}
	strict := operator[:1]
	return fmt.Sprintf("(%s AND (%s OR %s))", comparison(columns[:1], strict+"=", params[:1]),
		comparison(columns[:1], strict, params[:1]), comparison(columns[1:], operator, params[1:]))
}

// strategies are the comparisons of a B-tree, in the order of their numbers.
var strategies = []string{"<", "<=", "=", ">=", ">"}

// operator returns the column's own operator for one of the strategies.
func (a attribute) operator(strategy string) string {
	if len(a.operators) != len(strategies) {
		return "OPERATOR(pg_catalog." + strategy + ")"
	}
	return a.operators[slices.Index(strategies, strategy)]
}

// since is true of the rows that were written by the transaction xid or a later one. A row has only the low 32 bits of that number.
func (s *statement) since(xid int64) string {
	switch count := s.xid - xid; {
	case count == 0:
		return "false"
	case count < 0: // it is another server, so any row may be new
		return "true"
	default:
		return fmt.Sprintf("(r.xmin::text::int8 - %d) & 4294967295 < %d", xid, count)
	}
}

// beyond keeps the rows after a bound, and of those only the ones after a key, unless that is empty.
func (s *statement) beyond(b bound, after key) *statement {
	switch { // With two lower limits, the server might begin to scan the index at the wrong one.
	case after != "":
		s.where("%s", s.compare(">", after))
	case b.key != "" && s.ties:
		s.where("%s", s.compare(">=", b.key))
	case b.key != "":
		s.where("%s", s.compare(">", b.key))
	}
	if b.key != "" && s.ties {
		s.where("(%s OR %s)", s.compare(">", b.key), s.since(b.xid))
	}
	return s
}

// within keeps the rows up to a bound.
func (s *statement) within(b bound) *statement {
	if s.where("%s", s.compare("<=", b.key)); s.ties && s.xid != b.xid {
		s.where("(%s OR NOT %s)", s.compare("<", b.key), s.since(b.xid))
	}
	return s
}

// passed keeps the rows that no reader after a mark would find, even if they were new. The mark is not at the start.
func (s *statement) passed(m mark) *statement {
	last := cmp.Or(m.after, m.from.key)
	if s.ties {
		return s.where("%s", s.compare("<", keyOf(last.values()[:1])))
	}
	return s.where("%s", s.compare("<=", last))
}

// rest keeps the rows that the round of a mark has yet to read.
func (s *statement) rest(m mark) *statement { return s.beyond(m.from, m.after).within(m.to) }
