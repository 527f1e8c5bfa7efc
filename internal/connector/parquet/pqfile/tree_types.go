package pqfile

import (
	"fmt"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/text"
)

// TypeOf translates n, a field in the schema of an existing file. n.form is the JSON shape of the field's values,
// and the result's Kind is the column type that weir would write. If there is no such type, the result fails IsValid.
func TypeOf(n *Node) *coltype.Field {
	s := new(coltype.Field)
	switch {
	case n.Form == FormPrimitive && n.Element == nil: // The value comes from the file's path, and has no type.
	case n.Form == FormObject:
		s.Kind = coltype.KindStruct
		for _, child := range n.Children {
			field := TypeOf(child)
			if child.hasVariant { // weir cannot write Parquet's VARIANT type.
				field = new(coltype.Field)
			}
			s.AddField(child.Name, field)
		}
	case n.Form == FormList:
		s.Kind = coltype.KindList
		s.AddField("", TypeOf(n.Children[0]))
	case n.Form == FormMap:
		s.Kind = coltype.KindMap
		s.AddField("key", TypeOf(n.Children[0].Children[0]))
		s.AddField("value", TypeOf(n.Children[0].Children[1]))
	default:
		*s = coltype.FromElement(n.Element)
	}
	return s
}

// TypeOfFile translates the schema in a Parquet footer into a coltype.Field. It fails if weir cannot write one of the
// types.
func TypeOfFile(schema []format.SchemaElement) (*coltype.Field, error) {
	tree, err := ParseSchema(schema)
	if err != nil {
		return nil, err
	}
	root := TypeOf(tree)
	for _, f := range root.Fields {
		if !f.IsValid(1) { // Top-level fields are at depth 1.
			return nil, fmt.Errorf("weir does not write the type of its column %.60q", f.Name)
		}
	}
	return root, nil
}

// LegacyTimestampPaths returns the path of each timestamp below n that has only a converted type. The paths are those of the
// coltype.Field that TypeOf returns.
func (n *Node) LegacyTimestampPaths(path string) (paths []string) {
	switch n.Form {
	case FormPrimitive:
		if n.Element != nil && n.Element.LogicalType.Value == nil && coltype.FromElement(n.Element).Kind == coltype.KindTimestamp {
			return []string{path}
		}
	case FormObject:
		for _, child := range n.Children {
			paths = append(paths, child.LegacyTimestampPaths(coltype.ChildPath(path, child.Name))...)
		}
	case FormList:
		return n.Children[0].LegacyTimestampPaths(coltype.ChildPath(path, ""))
	case FormMap:
		entry := n.Children[0].Children
		return append(entry[0].LegacyTimestampPaths(coltype.ChildPath(path, "key")), entry[1].LegacyTimestampPaths(coltype.ChildPath(path, "value"))...)
	}
	return paths
}

// DescribeColumns describes the fields of a file's root.
func (n *Node) DescribeColumns() (columns []text.SchemaColumn) {
	for _, child := range n.Children {
		columns = append(columns, text.SchemaColumn{Name: child.Name, Sample: child.sampleValue()})
	}
	return columns
}

// sampleValue returns a value with the node's nested fields, or nil if the node contains a list, a map or JSON.
func (n *Node) sampleValue() any {
	if n.IsScalar {
		return ""
	}
	if n.Form != FormObject {
		return nil
	}
	fields := make(map[string]any)
	for _, child := range n.Children {
		if fields[child.Name] = child.sampleValue(); fields[child.Name] == nil {
			return nil
		}
	}
	return fields
}
