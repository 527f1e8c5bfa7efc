package parquet

import "weir/internal/connector/text"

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
