package parquet

// Rows travel as JSON, which cannot tell a date from a text. With `types: input`, a sink therefore gets the columns of the
// taps' files and tables, and combines them with its sample of rows. Each field takes its type from the first of these
// that has one:
//
//  1. the key `columns`,
//  2. the inputs, which must agree, unless a value in the sample does not fit their type,
//  3. an existing output of the sink,
//  4. the sample.
//
// A type never changes a value: a later one that does not fit exactly is rejected. The file does no I/O.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
)

// NewInputEncoding returns the encoding of a sink with `types: input`. overrides are its declared columns, whose types the
// caller must have validated with CheckType.
func NewInputEncoding(overrides []connector.Column) connector.FileEncoding {
	e := &fileEncoding{usesInputTypes: true, overrides: parseColumns(overrides)}
	for _, f := range e.overrides.Fields {
		f.Origin = originColumns
	}
	return e
}

// Schema returns the columns of the rows in the form of connector.InputTable.Schema, or nil if the file has none. It must
// be called before Read.
func (r *Reader) Schema() ([]byte, error) {
	switch r.ensureOpen(); {
	case r.err == io.EOF:
		return nil, nil
	case r.err != nil:
		return nil, r.err
	}
	return json.Marshal(schemaFromNode(r.root))
}

// Describe returns the file as one table, or as none if it has no columns. It must be called before Read.
func (r *Reader) Describe() ([]connector.InputTable, error) {
	schema, err := r.Schema()
	if schema == nil {
		return nil, err
	}
	table := connector.InputTable{Name: r.in.Name, Schema: schema, LegacyTimestamps: r.root.legacyTimestampPaths("")}
	r.describeArrowTypes(&table)
	return []connector.InputTable{table}, nil
}

// ChooseSchema implements connector.FileEncoding. Without lines, a sink with `types: input` gets all columns of the inputs.
func (e *fileEncoding) ChooseSchema(lines [][]byte, inputs []connector.InputTable, log *slog.Logger) error {
	var tables []*fieldSchema
	for _, input := range inputs {
		tables = append(tables, parseInputTable(input))
	}
	if e.usesInputTypes {
		root, err := e.combineTypes(e.observeLines(lines), tables, inputs)
		if err != nil {
			return err
		}
		e.inferChangedColumns(root, lines)
		if err := e.rejectLostTypes(root, inputs); err != nil {
			return err
		}
		e.setSchema(e.withOverrides(root))
	} else {
		e.InferSchema(lines)
	}
	if e.root != nil {
		e.root.warnOfFallbacks(log, 0)
	}
	return nil
}

// inferChangedColumns infers the columns of root that some value in the sample does not fit, because a role has changed their type.
func (e *fileEncoding) inferChangedColumns(root *fieldSchema, lines [][]byte) {
	if fitsAll(root.Fields, lines) {
		return
	}
	linesByField := make(map[string][][]byte) // Each of these lines has only that field.
	for _, line := range lines {
		for name, value := range fieldpath.Members(jsonl.FixUnicode(jsonl.Trim(line))) {
			linesByField[string(name)] = append(linesByField[string(name)], fmt.Appendf(nil, "{%s:%s}", appendString(nil, name), value))
		}
	}
	for i, f := range root.Fields {
		own := linesByField[f.Name]
		if fitsAll([]*fieldSchema{f}, own) {
			continue
		}
		if f.setTraits("", nil); !fitsAll([]*fieldSchema{f}, own) { // A role may have changed only the length of a list.
			root.Fields[i] = combineField(new(fieldSchema), e.observeLines(own).field(f.Name), e.earlier.field(f.Name))
		}
	}
}

// fitsAll reports whether each line is a valid row of the columns.
func fitsAll(columns []*fieldSchema, lines [][]byte) bool {
	if len(columns) == 0 {
		return true
	}
	trial := &fileEncoding{usesInputTypes: true}
	trial.setSchema(&fieldSchema{Kind: kindStruct, Origin: originInput, Fields: columns})
	rows := trial.NewRowBuffer()
	return !slices.ContainsFunc(lines, func(line []byte) bool { return rows.Add(line) != nil })
}

// ColumnsOf returns the top-level columns of an input, with their types as the key `columns` spells them.
func ColumnsOf(input connector.InputTable) (columns []connector.Column) {
	root := parseInputTable(input)
	root.resolveLegacyTimestamps(nil)
	for _, f := range root.Fields {
		columns = append(columns, connector.Column{Name: f.Name, Type: f.typeName()})
	}
	return columns
}

// parseInputTable returns the columns of an input. One that weir cannot write has an empty Kind.
func parseInputTable(input connector.InputTable) *fieldSchema {
	root := &fieldSchema{Kind: kindStruct}
	_ = json.Unmarshal(input.Schema, root) // Reader.Schema has encoded it, unless it is empty.
	for i, f := range root.Fields {
		if !f.isValid(1) { // Top-level fields are at depth 1.
			root.Fields[i] = &fieldSchema{Name: f.Name}
		}
	}
	if len(input.LegacyTimestamps) > 0 {
		paths := make(map[string]bool)
		for _, path := range input.LegacyTimestamps {
			paths[path] = true
		}
		root.markLegacyTimestamps("", paths)
	}
	var traitsByPath map[string]arrowTraits
	if json.Unmarshal(input.ArrowTraits, &traitsByPath) == nil {
		root.setTraits("", traitsByPath)
	}
	for _, c := range input.Columns {
		f, err := parseType(c.Type, 0)
		if err != nil {
			f = new(fieldSchema)
		}
		root.addField(c.Name, f)
	}
	return root
}

// combineTypes returns the columns for the fields of sample. tables is parallel to inputs.
func (e *fileEncoding) combineTypes(sample *fieldSchema, tables []*fieldSchema, inputs []connector.InputTable) (*fieldSchema, error) {
	// If the sample has all columns of some input, then nothing has removed columns, and the others are yet to come.
	keepsAll := len(sample.Fields) == 0 || slices.ContainsFunc(tables, sample.hasFieldsOf)
	union, firstInput := &fieldSchema{Kind: kindStruct}, make(map[string]string)
	for i, table := range tables {
		for _, f := range table.Fields {
			if slices.Contains(inputs[i].Sums, f.Name) {
				f.Arrow = arrowTraits{}
				f.widenForSum(e.earlier.field(f.Name))
			}
			switch known := union.field(f.Name); {
			case sample.field(f.Name) == nil && !keepsAll:
			case known == nil:
				union.addField(f.Name, f)
				firstInput[f.Name] = inputs[i].Name
			case e.overrides.field(f.Name) == nil && !known.unify(f):
				if known.typeName() == f.typeName() {
					return nil, fmt.Errorf("the column %.60q has another extension type in %s than in %s: choose its type with columns on the sink",
						f.Name, inputs[i].Name, firstInput[f.Name])
				}
				return nil, fmt.Errorf("the column %.60q is %.100s in %s, but %.100s in %s: choose its type with columns on the sink",
					f.Name, known.typeName(), firstInput[f.Name], f.typeName(), inputs[i].Name)
			}
		}
	}
	union.resolveLegacyTimestamps(e.earlier)
	root := &fieldSchema{Kind: kindStruct, Origin: originInput}
	root.addCombinedFields(union.Fields, sample, e.earlier)
	return root, nil
}

// hasFieldsOf reports whether the struct s has a field for each one of other.
func (s *fieldSchema) hasFieldsOf(other *fieldSchema) bool {
	return !slices.ContainsFunc(other.Fields, func(f *fieldSchema) bool { return s.field(f.Name) == nil })
}

// unify reports whether two inputs agree about the type of a field. Where s has no type, it takes that of other.
func (s *fieldSchema) unify(other *fieldSchema) bool {
	switch {
	case other.Kind == "" || other.Kind == kindNull:
		return true
	case s.Kind == "" || s.Kind == kindNull, s.isLegacyTimestamp && s.agreesWithLegacyTimestamp(other):
		*s = *other
		return true
	case other.isLegacyTimestamp:
		return other.agreesWithLegacyTimestamp(s)
	case !s.Arrow.unify(other.Arrow):
		return false
	case len(s.Fields) == 0:
		return s.typeName() == other.typeName()
	}
	return s.Kind == other.Kind && slices.EqualFunc(s.Fields, other.Fields, func(a, b *fieldSchema) bool { return a.Name == b.Name && a.unify(b) })
}

// addCombinedFields adds the typed fields to s, followed by the other fields of sample. earlier may be nil.
func (s *fieldSchema) addCombinedFields(typed []*fieldSchema, sample, earlier *fieldSchema) {
	for _, f := range typed {
		s.addField(f.Name, combineField(f, cmp.Or(sample.field(f.Name), new(fieldSchema)), earlier.field(f.Name)))
	}
	for _, f := range slices.Concat(cmp.Or(earlier, sample).Fields, sample.Fields) { // An existing output decides the order.
		if seen := sample.field(f.Name); seen != nil && s.field(f.Name) == nil {
			s.addField(f.Name, combineField(new(fieldSchema), seen, earlier.field(f.Name)))
		}
	}
}

// combineField returns the type of a field from its type in the input, whose Kind may be empty, and its values in the sample.
// earlier may be nil.
func combineField(input, sample, earlier *fieldSchema) *fieldSchema {
	hasValues := sample.Kind != "" || sample.observed.nonFinite != nil
	switch isUntyped := input.Kind == "" || input.Kind == kindNull && hasValues; {
	case isUntyped && earlier != nil && earlier.Kind != kindNull:
		return earlier
	case isUntyped:
		sample.finishInference()
		return sample
	case input.Kind == sample.Kind && len(sample.Fields) > 0: // Roles may have added or removed nested fields too.
		combined := &fieldSchema{Kind: input.Kind, Origin: originInput}
		remaining := slices.DeleteFunc(slices.Clone(input.Fields), func(f *fieldSchema) bool { return sample.field(f.Name) == nil })
		combined.addCombinedFields(remaining, sample, earlier)
		if len(remaining) == len(input.Fields) && len(combined.Fields) == len(input.Fields) {
			combined.Arrow = input.Arrow
		}
		return combined
	}
	input.markAsInput()
	return input
}

func (s *fieldSchema) markAsInput() {
	s.Origin = originInput
	for _, f := range s.Fields {
		f.markAsInput()
	}
}

// withOverrides applies the key `columns` of a sink with `types: input` to root. A column that root lacks comes last.
func (e *fileEncoding) withOverrides(root *fieldSchema) *fieldSchema {
	if e.overrides == nil {
		return root
	}
	for _, f := range e.overrides.Fields {
		if known := root.field(f.Name); known != nil {
			*known = *f
		} else {
			root.addField(f.Name, f)
		}
	}
	return root
}
