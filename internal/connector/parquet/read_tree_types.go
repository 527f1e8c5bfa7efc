package parquet

import (
	"fmt"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/text"
)

// TypeOf translates n, a field in the schema of an existing file. n.form is the JSON shape of the field's values,
// and the result's Kind is the column type that weir would write. If there is no such type, the result fails isValid.
func TypeOf(n *Node) *Field {
	s := new(Field)
	switch {
	case n.form == formPrimitive && n.element == nil: // The value comes from the file's path, and has no type.
	case n.form == formObject:
		s.Kind = kindStruct
		for _, child := range n.children {
			field := TypeOf(child)
			if child.hasVariant { // weir cannot write Parquet's VARIANT type.
				field = new(Field)
			}
			s.addField(child.name, field)
		}
	case n.form == formList:
		s.Kind = kindList
		s.addField("", TypeOf(n.children[0]))
	case n.form == formMap:
		s.Kind = kindMap
		s.addField("key", TypeOf(n.children[0].children[0]))
		s.addField("value", TypeOf(n.children[0].children[1]))
	default:
		*s = FromElement(n.element)
	}
	return s
}

// TypeOfFile translates the schema in a Parquet footer into a fieldSchema. It fails if weir cannot write one of the
// types.
func TypeOfFile(schema []format.SchemaElement) (*Field, error) {
	tree, err := ParseSchema(schema)
	if err != nil {
		return nil, err
	}
	root := TypeOf(tree)
	for _, f := range root.Fields {
		if !f.isValid(1) { // Top-level fields are at depth 1.
			return nil, fmt.Errorf("weir does not write the type of its column %.60q", f.Name)
		}
	}
	return root, nil
}

// LegacyTimestampPaths returns the path of each timestamp below n that has only a converted type. The paths are those of the
// fieldSchema that TypeOf returns.
func (n *Node) LegacyTimestampPaths(path string) (paths []string) {
	switch n.form {
	case formPrimitive:
		if n.element != nil && n.element.LogicalType.Value == nil && FromElement(n.element).Kind == kindTimestamp {
			return []string{path}
		}
	case formObject:
		for _, child := range n.children {
			paths = append(paths, child.LegacyTimestampPaths(childPath(path, child.name))...)
		}
	case formList:
		return n.children[0].LegacyTimestampPaths(childPath(path, ""))
	case formMap:
		entry := n.children[0].children
		return append(entry[0].LegacyTimestampPaths(childPath(path, "key")), entry[1].LegacyTimestampPaths(childPath(path, "value"))...)
	}
	return paths
}

// describeColumns describes the fields of a file's root.
func (n *Node) describeColumns() (columns []text.SchemaColumn) {
	for _, child := range n.children {
		columns = append(columns, text.SchemaColumn{Name: child.name, Sample: child.sampleValue()})
	}
	return columns
}

// sampleValue returns a value with the node's nested fields, or nil if the node contains a list, a map or JSON.
func (n *Node) sampleValue() any {
	if n.isScalar {
		return ""
	}
	if n.form != formObject {
		return nil
	}
	fields := make(map[string]any)
	for _, child := range n.children {
		if fields[child.name] = child.sampleValue(); fields[child.name] == nil {
			return nil
		}
	}
	return fields
}
