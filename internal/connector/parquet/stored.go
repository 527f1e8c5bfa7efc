package parquet

// This file is about the columns of files that are there: a sink takes them over, or converts a file to its own.

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/text"
)

// convertBytes is the size of the row groups of a converted file, before compression.
const convertBytes = 16 << 20

// HasColumn implements connector.SeriesEncoding.
func (e *encoding) HasColumn(column string) bool {
	return e.root != nil && slices.ContainsFunc(e.root.Fields, func(f *shape) bool { return f.Name == column })
}

// SchemaOf implements connector.SeriesEncoding.
func (e *encoding) SchemaOf(_ string, file *io.SectionReader) ([]byte, error) {
	meta, _, err := readFooter[footer](file, file.Size())
	if err != nil || meta.NumRows == 0 {
		return nil, err
	}
	root, err := shapeOfFile(meta.Schema)
	if err != nil {
		return nil, err
	}
	return json.Marshal(root)
}

func shapeOfFile(schema []format.SchemaElement) (*shape, error) {
	tree, err := treeOf(schema)
	if err != nil {
		return nil, err
	}
	root := shapeOf(tree)
	for _, f := range root.Fields {
		if !f.valid(1) {
			return nil, fmt.Errorf("weir does not write the type of its column %.60q", f.Name)
		}
	}
	return root, nil
}

// shapeOf returns a shape that is not valid if weir cannot write the type.
func shapeOf(n *node) *shape {
	s := new(shape)
	switch {
	case n.variant:
	case n.form == asObject:
		s.Kind = kindStruct
		for _, child := range n.children {
			s.add(child.name, shapeOf(child))
		}
	case n.form == asList:
		s.Kind = kindList
		s.add("", shapeOf(n.children[0]))
	case n.form == asValue:
		*s = shapeOfLeaf(n.element)
	}
	return s
}

var plainKinds = map[format.Type]kind{format.Boolean: kindBoolean, format.Int32: kindInteger, format.Int64: kindBigint, format.Double: kindDouble}

func shapeOfLeaf(e *format.SchemaElement) (s shape) {
	switch t := logicalType(e).(type) {
	case nil:
		s.Kind = plainKinds[e.Type.V]
	case *format.IntType:
		if t.IsSigned && t.BitWidth >= 32 {
			s.Kind = plainKinds[e.Type.V]
		}
	case *format.StringType:
		s.Kind = kindText
	case *format.JsonType:
		s.Kind = kindJSON
	case *format.DateType:
		s.Kind = kindDate
	case *format.DecimalType:
		s = shape{Kind: kindDecimal, Precision: int(t.Precision), Scale: int(t.Scale)}
	case *format.TimestampType:
		_, micros := t.Unit.Value.(*format.MicroSeconds)
		if micros && t.IsAdjustedToUTC {
			s.Kind = kindTimestampTZ
		} else if micros {
			s.Kind = kindTimestamp
		}
	}
	return s
}

// lacks returns the name of a field of old that has no place in s; "": each has one.
func (s *shape) lacks(old *shape) string {
	if s.Kind != old.Kind { // Either it takes the value as a whole, or the conversion fails.
		return ""
	}
	for _, f := range old.Fields {
		i := slices.IndexFunc(s.Fields, func(own *shape) bool { return own.Name == f.Name })
		if i < 0 {
			return f.Name
		}
		name := s.Fields[i].lacks(f)
		if name != "" {
			return name
		}
	}
	return ""
}

// converted yields the rows of a file with other columns as files with the declared ones. It fails where it would lose a value.
func (e *encoding) converted(file *io.SectionReader, schema []format.SchemaElement) iter.Seq2[*io.SectionReader, error] {
	return func(yield func(*io.SectionReader, error) bool) {
		old, err := shapeOfFile(schema)
		if err == nil && e.root.lacks(old) != "" {
			err = text.BadDataErrorf("the Parquet file has the column %.60q: add that to columns, or move the file away", e.root.lacks(old))
		}
		if err != nil {
			yield(nil, err)
			return
		}
		lines := bufio.NewReader(NewReader(Input{File: file, Name: "the file", Size: file.Size()}))
		for more := true; more; {
			var part []byte
			part, more, err = e.convertSome(lines)
			if !yield(io.NewSectionReader(bytes.NewReader(part), 0, int64(len(part))), err) || err != nil {
				return
			}
		}
	}
}

// convertSome returns a file with the next lines.
func (e *encoding) convertSome(lines *bufio.Reader) (file []byte, more bool, _ error) {
	rows := e.NewRowBuffer()
	for rows.Size() < convertBytes {
		line, err := lines.ReadBytes('\n')
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, false, err
		}
		err = rows.Add(line)
		if err != nil {
			return nil, false, text.BadDataErrorf("in a row that it has, %w", err)
		}
	}
	more = rows.Size() >= convertBytes
	file, err := rows.Finish()
	return file, more, err
}
