package parquet

import (
	"fmt"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/text"
)

// schemaFromNode translates n, a field in the schema of an existing file. n.form is the JSON shape of the field's values,
// and the result's Kind is the column type that weir would write. If there is no such type, the result fails isValid.
func schemaFromNode(n *schemaNode) *fieldSchema {
	s := new(fieldSchema)
	switch {
	case n.form == formPrimitive && n.element == nil: // The value comes from the file's path, and has no type.
	case n.form == formObject:
		s.Kind = kindStruct
		for _, child := range n.children {
			field := schemaFromNode(child)
			if child.hasVariant { // weir cannot write Parquet's VARIANT type.
				field = new(fieldSchema)
			}
			s.addField(child.name, field)
		}
	case n.form == formList:
		s.Kind = kindList
		s.addField("", schemaFromNode(n.children[0]))
	case n.form == formMap:
		s.Kind = kindMap
		s.addField("key", schemaFromNode(n.children[0].children[0]))
		s.addField("value", schemaFromNode(n.children[0].children[1]))
	default:
		*s = schemaFromLeaf(n.element)
	}
	return s
}

// schemaFromFile translates the schema in a Parquet footer into a fieldSchema. It fails if weir cannot write one of the
// types.
func schemaFromFile(schema []format.SchemaElement) (*fieldSchema, error) {
	tree, err := buildSchemaTree(schema)
	if err != nil {
		return nil, err
	}
	root := schemaFromNode(tree)
	for _, f := range root.Fields {
		if !f.isValid(1) { // Top-level fields are at depth 1.
			return nil, fmt.Errorf("weir does not write the type of its column %.60q", f.Name)
		}
	}
	return root, nil
}

// legacyTimestampPaths returns the path of each timestamp below n that has only a converted type. The paths are those of the
// fieldSchema that schemaFromNode returns.
func (n *schemaNode) legacyTimestampPaths(path string) (paths []string) {
	switch n.form {
	case formPrimitive:
		if n.element != nil && n.element.LogicalType.Value == nil && schemaFromLeaf(n.element).Kind == kindTimestamp {
			return []string{path}
		}
	case formObject:
		for _, child := range n.children {
			paths = append(paths, child.legacyTimestampPaths(childPath(path, child.name))...)
		}
	case formList:
		return n.children[0].legacyTimestampPaths(childPath(path, ""))
	case formMap:
		entry := n.children[0].children
		return append(entry[0].legacyTimestampPaths(childPath(path, "key")), entry[1].legacyTimestampPaths(childPath(path, "value"))...)
	}
	return paths
}

// describeColumns describes the fields of a file's root.
func (n *schemaNode) describeColumns() (columns []text.SchemaColumn) {
	for _, child := range n.children {
		columns = append(columns, text.SchemaColumn{Name: child.name, Sample: child.sampleValue()})
	}
	return columns
}

// sampleValue returns a value with the node's nested fields, or nil if the node contains a list, a map or JSON.
func (n *schemaNode) sampleValue() any {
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
