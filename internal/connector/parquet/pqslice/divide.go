package pqslice

// This file prepares a slice for a sink's buffers. Usually that only parses its footer. A sink with declared columns, or with
// fields in its name, must look at single rows. It does so through their JSON, and so follows the same rules as for lines. The
// columns that keep their types never pass through JSON.

import (
	"bufio"
	"bytes"
	"errors"
	"maps"
	"math"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/text"
)

// Divide implements connector.SliceEncoding.
func (e *sliceEncoding) Divide(slice []byte, name string, rows connector.RowRouter) (outputs []connector.NamedRows, _ error) {
	schema, parts, err := openTable(pqfile.SectionOf(bytes.Clone(slice)), name)
	if err != nil || schema == nil {
		return nil, wrapReadError(name, err)
	}
	hashCategories(parts)
	markFieldsWithoutValues(parts)
	dropSizesOfNullLists(parts)
	index, _ := schema.pandas.rangeIndex()
	schema.pandas = schema.pandas.withoutRangeIndex()
	if len(parts) == 1 {
		parts[0].storeNamedIndex(index)
	}
	if len(parts) == 0 && rows.NameOf == nil { // The columns are those of the output if no slice has rows.
		parts = []tablePart{{schema: schema, name: name}}
	}
	firstRow := 0
	for _, p := range parts {
		converted, misfits, err := e.convertPart(p)
		if err != nil {
			return nil, err
		}
		if rows.NameOf == nil && len(misfits) == 0 {
			outputs = append(outputs, connector.NamedRows{Name: rows.Name, Count: p.rows, Rows: e.bufferOf(converted, len(slice)/len(parts))})
		} else if outputs, err = e.appendDivided(outputs, p, misfits, rows, firstRow); err != nil {
			return nil, err
		}
		firstRow += int(p.rows)
	}
	return outputs, nil
}

func (e *sliceEncoding) bufferOf(p tablePart, size int) *sliceBuffer {
	return &sliceBuffer{encoding: e, parts: []tablePart{p}, size: size}
}

// maxRejectedRows is how many rejected rows in one slice stop the run, as they do in a function. Each is stored as a slice.
const maxRejectedRows = 100

// A rejection says why the sink cannot store a row.
type rejection struct {
	row int
	err error
}

// appendDivided appends the rows of a part by their names, and rejects the misfits and the rows without a name.
func (e *sliceEncoding) appendDivided(outputs []connector.NamedRows, p tablePart, misfits map[int]error, rows connector.RowRouter,
	firstRow int) ([]connector.NamedRows, error) {
	var destinations []int
	var names []string
	var rejections []rejection
	indexByName := make(map[string]int)
	err := p.forEachLine(e.lines, func(row int, line []byte) {
		name, err := rows.Name, misfits[row]
		if err == nil && rows.NameOf != nil {
			name, err = rows.NameOf(line)
		}
		index, isKnown := indexByName[name]
		if err != nil {
			index, rejections = -1, append(rejections, rejection{row, err})
		} else if !isKnown {
			index = len(names)
			indexByName[name], names = index, append(names, name)
		}
		destinations = append(destinations, index)
	})
	if err != nil {
		return nil, err
	}
	if len(rejections) >= maxRejectedRows {
		return nil, text.BadDataErrorf("%s has %d rows that cannot be stored, of which the first: %w", p.name, len(rejections), rejections[0].err)
	}
	for i, r := range rejections {
		destinations[r.row] = len(names) + i
	}
	divided, err := p.divideRows(destinations, len(names)+len(rejections))
	if err != nil {
		return nil, wrapReadError(p.name, err)
	}
	for i, r := range rejections {
		slice, err := encodeTable(p.schema, divided[len(names)+i])
		if err != nil {
			return nil, err
		}
		rows.Reject(firstRow+r.row, slice, r.err)
	}
	for i, part := range divided[:len(names)] {
		if part, _, err = e.convertPart(part); err != nil {
			return nil, err
		}
		size, _ := part.size()
		outputs = append(outputs, connector.NamedRows{Name: names[i], Count: part.rows, Rows: e.bufferOf(part, int(size))})
	}
	return outputs, nil
}

// forEachLine calls visit with each row as a tap would emit it. The line is valid only during the call.
func (p *tablePart) forEachLine(codec LineCodec, visit func(row int, line []byte)) error {
	file, err := encodeTable(p.schema, *p)
	if err != nil {
		return err
	}
	lines := bufio.NewScanner(codec.NewReader(pqfile.SectionOf(file), p.name))
	lines.Buffer(make([]byte, text.MinReadBytes), math.MaxInt) // The Reader limits a row.
	for row := 0; lines.Scan(); row++ {
		visit(row, lines.Bytes())
	}
	return lines.Err()
}

// divideRows returns count parts. destinations has the index of the part for each row, or -1 for none.
func (p *tablePart) divideRows(destinations []int, count int) ([]tablePart, error) {
	parts := make([]tablePart, count)
	for i := range parts {
		parts[i] = tablePart{schema: p.schema, name: p.name, chunks: make([]storedChunk, len(p.chunks))}
	}
	for _, i := range destinations {
		if i >= 0 {
			parts[i].rows++
		}
	}
	for _, leaf := range p.schema.leaves() {
		c, err := p.newCursor(leaf)
		if err != nil {
			return nil, err
		}
		builders := map[int]*chunkBuilder{-1: nil}
		for i := range parts {
			builders[i] = newChunkBuilder(leaf, math.MaxInt64)
			builders[i].shareSource()
		}
		for start, end := 0, 0; start < len(destinations); start = end {
			for end < len(destinations) && destinations[end] == destinations[start] {
				end++
			}
			if err := c.copyRows(builders[destinations[start]], int64(end-start)); err != nil {
				return nil, err
			}
		}
		for i := range parts {
			parts[i].chunks[leaf.chunkIndex] = builders[i].finish()
		}
	}
	return parts, nil
}

// declaredSchema returns the schema of an encoding, which must have declared columns.
func declaredSchema(declared connector.FileEncoding) (*tableSchema, error) {
	file, err := declared.NewRowBuffer().Finish()
	if err != nil {
		return nil, err
	}
	schema, _, err := openTable(pqfile.SectionOf(file), "the declared columns")
	return schema, err
}

// fitsDeclaration reports whether a column, which may be nil, can stay as it is.
func (f *tableField) fitsDeclaration(declared *tableField) bool {
	return f != nil && f.hasTypeOf(declared) && mergeFields(f.withFinalType(), declared) != nil
}

// hasDeclaredTypes reports whether convertPart would leave the columns of a schema as they are.
func (e *sliceEncoding) hasDeclaredTypes(schema *tableSchema) bool {
	converted, _, err := e.convertPart(tablePart{schema: schema})
	return err == nil && converted.schema.hasLayoutOf(schema)
}

// convertStoredPart is convertPart for rows that the sink has already accepted. It fails rather than lose a row or a column.
func (e *sliceEncoding) convertStoredPart(p tablePart) (tablePart, error) {
	converted, misfits, err := e.convertPart(p)
	if err != nil {
		return p, err
	}
	if len(misfits) > 0 {
		return p, text.BadDataErrorf("in a row that it has, %w", misfits[slices.Min(slices.Collect(maps.Keys(misfits)))])
	}
	for i, column := range p.schema.root.children {
		if converted.schema.root.child(column.name, i) == nil {
			return p, text.BadDataErrorf("the Parquet file has the column %.60q: add that to columns, or move the file away", column.name)
		}
	}
	return converted, nil
}

// convertPart gives a part the sink's columns. If some rows do not fit, it returns only the reason for each of those.
func (e *sliceEncoding) convertPart(p tablePart) (_ tablePart, misfits map[int]error, _ error) {
	if len(e.Columns) == 0 && len(e.Omitted) == 0 {
		return p, nil, nil
	}
	columns := slices.Clone(p.schema.root.children)
	if len(e.Columns) > 0 {
		declared, misfits, err := e.declaredColumnsOf(&p)
		if err != nil || len(misfits) > 0 {
			return p, misfits, err
		}
		if !e.KeepsOthers {
			columns = nil
		}
		for _, column := range declared {
			if i := slices.IndexFunc(columns, func(f *tableField) bool { return f.name == column.name }); i >= 0 {
				columns[i] = column
			} else {
				columns = append(columns, column)
			}
		}
	}
	columns = slices.DeleteFunc(columns, func(f *tableField) bool { return slices.Contains(e.Omitted, f.name) })
	if len(columns) == 0 {
		return p, nil, errors.New("hive leaves its rows no column for the files: add one, or remove hive")
	}
	p.schema = p.schema.withColumns(columns)
	return p, nil, nil
}

// declaredColumnsOf returns the declared columns in their order. It adds to p the chunks of those that p lacks, or has in
// another type.
func (e *sliceEncoding) declaredColumnsOf(p *tablePart) (columns []*tableField, misfits map[int]error, _ error) {
	declared, err := e.declared()
	if err != nil {
		return nil, nil, err
	}
	var changed []connector.Column
	var sources []*tableField
	for i, want := range declared.root.children {
		column := p.schema.root.child(want.name, i)
		if !column.fitsDeclaration(want) {
			changed = append(changed, e.Columns[i])
			if column != nil {
				sources = append(sources, column)
			}
			column = nil
		}
		columns = append(columns, column)
	}
	if len(changed) == 0 {
		return columns, nil, nil
	}
	converted, misfits, err := e.convertThroughJSON(p, sources, changed)
	if err != nil || len(misfits) > 0 {
		return nil, misfits, err
	}
	adopted := p.adoptColumns(converted)
	for i := range columns {
		if columns[i] == nil {
			columns[i], adopted = adopted[0], adopted[1:]
		}
	}
	return columns, nil, nil
}

// convertThroughJSON returns a part with the given columns. Each has the values of the source of its name, or else nulls.
func (e *sliceEncoding) convertThroughJSON(p *tablePart, sources []*tableField, columns []connector.Column) (_ tablePart,
	misfits map[int]error, _ error) {
	rows := e.lines.NewConverter(columns, e.warnIfRounded)
	misfits = make(map[int]error)
	add := func(row int, line []byte) {
		if err := rows.Add(line, nil); err != nil {
			misfits[row] = err
		}
	}
	if len(sources) == 0 {
		for row := range int(p.rows) {
			add(row, []byte("{}"))
		}
	} else if err := (&tablePart{p.schema.withColumns(sources), p.chunks, p.rows, p.name}).forEachLine(e.lines, add); err != nil {
		return tablePart{}, nil, err
	}
	file, err := rows.Finish()
	if err != nil {
		return tablePart{}, nil, err
	}
	schema, parts, err := openTable(pqfile.SectionOf(file), p.name)
	if len(parts) == 0 {
		return tablePart{schema: schema}, misfits, err
	}
	return parts[0], misfits, err
}

// wrapReadError is DescribeError for an error that may be nil, or not about the file. Without a name, it leaves that to the caller.
func wrapReadError(name string, err error) error {
	_, isConflict := errors.AsType[*typeConflict](err)
	if err == nil || name == "" || isConflict || errors.Is(err, errTooManyCategories) {
		return err
	}
	return pqfile.DescribeError(name, err)
}
