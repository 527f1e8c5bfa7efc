package table

// An upsert without configured columns takes its columns from the table, and stores each field of a line in the column of that
// name. A column for which the line has no field keeps its value, or gets its default in a new row.
//
// A later line therefore does not replace all that an earlier one of its key has written. Such a sink never skips a line: no
// record overtakes another, and a replayed line stays a dead letter if its key has a newer row.

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/base/spellcheck"
	"weir/stream"
)

// TakesColumnsFromTable reports whether the sink is an upsert without configured columns.
func (s Schema) TakesColumnsFromTable() bool { return s.extractor.matcher != nil }

// SetTableColumns makes an upsert without configured columns use those of its table. names is empty if the table is missing.
// The error is a *stream.ConfigError.
func (s *Schema) SetTableColumns(names []string) error {
	keyFields := s.extractor.matcher.keyFields
	if len(names) == 0 {
		return configErrorf("it does not exist: create it with a unique key of %s, or list its columns, as in columns: {%s: json:%[2]s}",
			s.DescribeKey(), keyFields[0])
	} else if len(names) > maxColumns {
		return configErrorf("it has more than %d columns: list those to fill under columns", maxColumns)
	}
	matcher := &fieldMatcher{keyFields: keyFields, tableColumns: names, values: make([][]byte, len(names))}
	columns := make([]Column, len(names))
	for i, name := range names {
		columns[i] = Column{Name: name, JSON: fieldpath.JQSelector(name)}
	}
	var key []string
	for _, field := range keyFields {
		i := matcher.columnIndex([]byte(field))
		if i < 0 {
			return configErrorf("it has no column %s", field)
		}
		columns[i].JSON, key = field, append(key, names[i])
	}
	s.Columns, s.Upsert = columns, key
	*s.extractor = *newValueExtractor(columns, key, matcher) // A transaction that has begun may refer to the extractor.
	return nil
}

func configErrorf(format string, args ...any) error {
	return &stream.ConfigError{Err: fmt.Errorf(format, args...)}
}

// A FieldSet says for which columns a line has a field. Each byte is the index of a column, in ascending order.
type FieldSet string

// FieldSetOf returns the FieldSet of a result of Schema.RowValues.
func FieldSetOf(values []Value) FieldSet {
	set := make([]byte, 0, len(values))
	for i, v := range values {
		if !v.IsAbsent {
			set = append(set, byte(i))
		}
	}
	return FieldSet(set)
}

// KeyFieldSet returns the FieldSet of a line that has only its key.
func (s Schema) KeyFieldSet() FieldSet {
	var set []byte
	for i, c := range s.Columns {
		if slices.Contains(s.Upsert, c.Name) {
			set = append(set, byte(i))
		}
	}
	return FieldSet(set)
}

// AllColumns is the FieldSet for which Select returns all elements. It is that of no line, since a line has at least its key.
const AllColumns FieldSet = ""

// Select returns the elements that belong to the columns of set, given one element for each column.
func Select[T any](set FieldSet, all []T) []T {
	if set == AllColumns {
		return all
	}
	selected := make([]T, len(set))
	for i := range len(set) {
		selected[i] = all[set[i]]
	}
	return selected
}

// fieldMatcher assigns the fields of a line to the columns of the table.
type fieldMatcher struct {
	keyFields []string // as the setting "upsert" spells them
	// tableColumns is nil while the table is unknown, as in a dry run. The columns are then keyFields, and other fields are ignored.
	tableColumns []string
	indexByField map[string]int // caches columnIndex for the fields that have a column
	values       [][]byte       // for each column, the JSON of its field in the current line, or nil
}

// columnIndex returns the index of the column with a field's name, or else of the only one that differs in letter case, or -1.
func (m *fieldMatcher) columnIndex(field []byte) int {
	if i, isCached := m.indexByField[string(field)]; isCached {
		return i
	} else if m.tableColumns == nil {
		return slices.Index(m.keyFields, string(field))
	}
	i := slices.Index(m.tableColumns, string(field))
	if i < 0 {
		matches := func(name string) bool { return strings.EqualFold(name, string(field)) }
		if i = slices.IndexFunc(m.tableColumns, matches); i < 0 || slices.ContainsFunc(m.tableColumns[i+1:], matches) {
			return -1
		}
	}
	if m.indexByField == nil || len(m.indexByField) > 2*maxColumns { // The input chooses how many spellings there are.
		m.indexByField = make(map[string]int)
	}
	m.indexByField[string(field)] = i
	return i
}

// load fills m.values from a valid JSON object.
func (m *fieldMatcher) load(line []byte, columns []columnSource) error {
	clear(m.values)
	for field, value := range fieldpath.Members(line) {
		switch i := m.columnIndex(field); {
		case i < 0 && m.tableColumns == nil:
		case i < 0:
			return m.unknownFieldError(string(field))
		case m.values[i] != nil:
			return fmt.Errorf("the line has two fields for column %s", columns[i].Name)
		case columns[i].isUpsertKey && columns[i].JSON != string(field): // The checks of a second run find the key by its exact name.
			return fmt.Errorf("the line spells its key %q, and upsert spells it %q: use the same spelling", field, columns[i].JSON)
		default:
			m.values[i] = value
		}
	}
	return nil
}

func (m *fieldMatcher) unknownFieldError(field string) error {
	var hint string
	if nearest := spellcheck.Nearest(field, m.tableColumns); nearest != "" {
		hint = fmt.Sprintf("rename it to %q, ", nearest)
	}
	return fmt.Errorf("the table has no column for the field %.100q: %sadd the column, or list the fields to store under columns", field, hint)
}

// find returns the JSON of the field that a line has for column i, or nil.
func (m *fieldMatcher) find(line []byte, i int) []byte {
	for field, value := range fieldpath.Members(line) {
		if m.columnIndex(field) == i {
			return value
		}
	}
	return nil
}
