package parquet

// A value does not tell the size of its column, such as 16 bits, and a program returns a date as text. With `types: input`, a sink
// therefore gets the columns of the taps' files and tables, and combines them with its sample of rows. Each field takes its type
// from the first of these that has one:
//
//  1. the key `columns`,
//  2. the inputs, which must agree, unless the values in the sample have another type, or one does not fit,
//  3. an existing output of the sink,
//  4. the sample.
//
// A type never changes a value: a later one that does not fit exactly is rejected. The file does no I/O.

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/record/docbuffer"
)

// NewInputEncoding returns the encoding of a sink with `types: input`. overrides are its declared columns, whose types the
// caller must have validated with CheckType.
func NewInputEncoding(overrides []connector.Column) connector.FileEncoding {
	e := &fileEncoding{usesInputTypes: true, overrides: coltype.ParseColumns(overrides)}
	for _, f := range e.overrides.Fields {
		f.Origin = coltype.OriginColumns
	}
	return e
}

// ChooseSchema implements connector.FileEncoding. Without lines, a sink with `types: input` gets all columns of the inputs.
func (e *fileEncoding) ChooseSchema(lines [][]byte, buffers *docbuffer.Set, inputs []connector.InputTable, log *slog.Logger) error {
	root, err := e.columnsFor(lines, buffers, inputs)
	if err != nil {
		return err
	}
	if !e.mayWiden || e.sharesColumns {
		root.AddSpareScale()
	}
	e.setSchema(root)
	if e.root != nil {
		e.layout.warnOfFallbacks(log, e.mayWiden, 0)
	}
	return nil
}

func (e *fileEncoding) columnsFor(lines [][]byte, buffers *docbuffer.Set, inputs []connector.InputTable) (*coltype.Field, error) {
	if !e.usesInputTypes {
		return coltype.Infer(lines, buffers, false), nil
	}
	root, err := coltype.Combine(lines, buffers, inputs, e.overrides, e.earlier)
	if err != nil {
		return nil, err
	}
	e.inferChangedColumns(root, lines, buffers)
	if err := e.rejectLostTypes(root, inputs); err != nil {
		return nil, err
	}
	return e.withOverrides(root), nil
}

// inferChangedColumns infers the columns of root that some value in the sample does not fit, because a role has changed their type.
func (e *fileEncoding) inferChangedColumns(root *coltype.Field, lines [][]byte, buffers *docbuffer.Set) {
	if fitsAll(root.Fields, lines, buffers) {
		return
	}
	linesByField := make(map[string][][]byte) // Each of these lines has only that field.
	for _, line := range lines {
		for name, value := range fieldpath.Members(jsonl.FixUnicode(jsonl.Trim(line))) {
			name = coltype.UntypedName(name, buffers)
			linesByField[string(name)] = append(linesByField[string(name)], fmt.Appendf(nil, "{%s:%s}", coltype.AppendString(nil, name), value))
		}
	}
	for i, f := range root.Fields {
		own := linesByField[f.Name]
		if fitsAll([]*coltype.Field{f}, own, buffers) {
			continue
		}
		wasDuration := f.Contains(func(f *coltype.Field) bool { return f.Arrow.DurationTick != 0 }) // Without its unit, it is a number.
		if f.SetTraits("", nil); wasDuration || !fitsAll([]*coltype.Field{f}, own, buffers) {       // A role may have changed only the length of a list.
			root.Fields[i] = coltype.InferField(own, buffers, f.Name, e.earlier)
		}
	}
}

// fitsAll reports whether each line is a valid row of the columns.
func fitsAll(columns []*coltype.Field, lines [][]byte, buffers *docbuffer.Set) bool {
	if len(columns) == 0 {
		return true
	}
	trial := &fileEncoding{usesInputTypes: true}
	trial.setSchema(&coltype.Field{Kind: coltype.KindStruct, Origin: coltype.OriginInput, Fields: columns})
	rows := connector.NewValidator(trial)
	return !slices.ContainsFunc(lines, func(line []byte) bool { return rows.Add(line, buffers) != nil })
}

// withOverrides applies the key `columns` of a sink with `types: input` to root. A column that root lacks comes last.
func (e *fileEncoding) withOverrides(root *coltype.Field) *coltype.Field {
	if e.overrides == nil {
		return root
	}
	for _, f := range e.overrides.Fields {
		if known := root.Lookup(f.Name); known != nil {
			*known = *f
		} else {
			root.AddField(f.Name, f)
		}
	}
	return root
}

// rejectLostTypes returns an error if a column of root has a lost type in an input, unless the user has declared that column.
func (e *fileEncoding) rejectLostTypes(root *coltype.Field, inputs []connector.InputTable) error {
	for _, f := range root.Fields {
		if f.HasUntypedDuration() && inputs[0].Rows != connector.RowsFromFiles && e.overrides.Lookup(f.Name) == nil {
			return fmt.Errorf("the column %.60q has a duration, which a role has made a number of an unknown unit: "+
				"choose its type with columns on the sink", f.Name)
		}
	}
	for _, input := range inputs {
		for _, column := range slices.Sorted(maps.Keys(input.LostTypes)) {
			typeName := input.LostTypes[column]
			if root.Lookup(column) != nil && e.overrides.Lookup(column) == nil && pqslice.WouldLoseMeaning(typeName) {
				return fmt.Errorf("the column %.60q has a %s, whose values would lose their meaning: set records: table on the tap, "+
					"and have only Python functions before the sink, or choose its type with columns on the sink", column, typeName)
			}
		}
	}
	return nil
}
