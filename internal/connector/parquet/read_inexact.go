package parquet

import "weir/internal/connector/text"

const tableRemedy = "for a Python function, set records: table on the tap, and have only such functions before it"

// watchInexactValues makes the selected columns warn of the numbers that JSON cannot bring to a function exactly.
func (r *Reader) watchInexactValues() {
	for _, column := range r.root.children {
		r.watchLeaves(column, column.name)
	}
}

func (r *Reader) watchLeaves(n *schemaNode, column string) {
	for _, child := range n.children {
		r.watchLeaves(child, column)
	}
	if n.form != formPrimitive || n.element == nil {
		return
	}
	t := schemaFromLeaf(n.element)
	isFloat := t.Kind == kindDouble || t.Kind == kindReal || t.Kind == kindFloat16
	isLongDecimal := t.Kind == kindDecimal && t.Precision > doublePrecision
	if !isFloat && !isLongDecimal {
		return
	}
	if check := text.NewNumberCheck(r.in.Text, column, isLongDecimal, tableRemedy); check != nil {
		render := n.columns[0].renderJSON
		n.columns[0].renderJSON = func(dst, raw []byte) []byte {
			rendered := render(dst, raw)
			check.Check(rendered[len(dst):])
			return rendered
		}
	}
}
