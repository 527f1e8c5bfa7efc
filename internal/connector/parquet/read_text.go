package parquet

import (
	"fmt"
	"unicode/utf8"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

// rejectInvalidText makes the text within n set r.valueErr if it is not UTF-8. column is the top-level column around n.
func (r *Reader) rejectInvalidText(n *pqfile.Node, column string) {
	for _, child := range n.Children {
		r.rejectInvalidText(child, column)
	}
	if n.Form != pqfile.FormPrimitive || n.Element == nil {
		return
	}
	if kind := coltype.FromElement(n.Element).Kind; kind != coltype.KindText && kind != coltype.KindEnum && kind != coltype.KindJSON {
		return
	}
	c := n.Columns[0]
	render := c.RenderJSON
	c.RenderJSON = func(dst, raw []byte) []byte {
		if !utf8.Valid(raw) && r.valueErr == nil {
			r.valueErr = pqfile.RejectionError(fmt.Sprintf("has text that is not UTF-8 in the column %.60q: name the others in columns, "+
				"or to replace the invalid bytes, set encoding: utf-8 on a tap without records: table", column))
		}
		return render(dst, raw)
	}
}
