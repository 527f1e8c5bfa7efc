package parquet

// This file finds the values that JSON cannot carry exactly.

import (
	"fmt"
	"unicode/utf8"

	"weir/internal/connector/text"
)

const valuesRemedy = "use a Python function with input: python, and keep the name of the column on the way to it"

// watchInexactValues makes the selected columns reject text that is not UTF-8, and warn of the numbers that JSON cannot bring
// to a function exactly.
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
	switch t := schemaFromLeaf(n.element); t.Kind {
	case kindText, kindEnum, kindJSON:
		r.watchText(n.columns[0], column)
	case kindDouble, kindReal, kindFloat16:
		r.watchNumbers(n.columns[0], column, false)
	case kindDecimal:
		if t.Precision > doublePrecision {
			r.watchNumbers(n.columns[0], column, true)
		}
	}
}

// watchText sets r.textErr, unless the tap has `encoding: utf-8`, which asks for the replacement of invalid bytes.
func (r *Reader) watchText(c *columnReader, column string) {
	if r.in.Text.Encoding != "" {
		return
	}
	render := c.renderJSON
	c.renderJSON = func(dst, raw []byte) []byte {
		if !utf8.Valid(raw) && r.textErr == nil {
			r.textErr = rejectionError(fmt.Sprintf("has text that is not UTF-8 in the column %.60q: name the others in columns, "+
				"or to replace the invalid bytes, set encoding: utf-8 on a tap without records: table", column))
		}
		return render(dst, raw)
	}
}

func (r *Reader) watchNumbers(c *columnReader, column string, isDecimal bool) {
	if check := text.NewNumberCheck(r.in.Text, column, isDecimal, valuesRemedy); check != nil {
		render := c.renderJSON
		c.renderJSON = func(dst, raw []byte) []byte {
			rendered := render(dst, raw)
			check.Check(rendered[len(dst):])
			return rendered
		}
	}
}
