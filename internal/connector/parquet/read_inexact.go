package parquet

// JSON has neither NaN nor decimals. A function therefore gets NaN and infinity as text, and a decimal as a double. The
// Reader warns of the first such value in each column that may reach a function.

import (
	"bytes"
	"fmt"
	"strconv"

	"weir/internal/connector/text"
)

const tableRemedy = "for a Python function, set records: table on the tap"

// watchInexactValues makes the selected columns check each value that they render.
func (r *Reader) watchInexactValues() {
	for _, column := range r.root.children {
		if text.MayReachFunction(r.in.Text, column.name) {
			r.watchLeaves(column, column.name)
		}
	}
}

func (r *Reader) watchLeaves(n *schemaNode, column string) {
	for _, child := range n.children {
		r.watchLeaves(child, column)
	}
	if n.form != formPrimitive || n.element == nil {
		return
	}
	switch t := schemaFromLeaf(n.element); {
	case t.Kind == kindDouble, t.Kind == kindReal, t.Kind == kindFloat16:
		isText := func(value []byte) bool { return value[0] == '"' }
		r.warnOfFirst(n.columns[0], isText, "a function gets NaN or infinity as text", column)
	case t.Kind == kindDecimal && t.Precision > doublePrecision:
		r.warnOfFirst(n.columns[0], exceedsDouble, "a function gets a decimal that a double cannot hold", column)
	}
}

// warnOfFirst wraps the renderer of c until it has rendered a value that isInexact.
func (r *Reader) warnOfFirst(c *columnReader, isInexact func(value []byte) bool, message, column string) {
	render := c.renderJSON
	c.renderJSON = func(dst, raw []byte) []byte {
		start := len(dst)
		if dst = render(dst, raw); isInexact(dst[start:]) {
			c.renderJSON = render
			text.WarnOfColumn(r.in.Text, message, column, "value", fmt.Sprintf("%.80s", dst[start:]), "file", r.in.Name, "remedy", tableRemedy)
		}
		return dst
	}
}

// exceedsDouble reports whether a number without an exponent is printed as another after it was parsed as a double.
func exceedsDouble(number []byte) bool {
	significant := bytes.Trim(number, "-0.")
	if len(significant)-bytes.Count(significant, []byte(".")) <= doublePrecision {
		return false
	}
	double, err := strconv.ParseFloat(string(number), 64)
	if err != nil {
		return true
	}
	if bytes.Contains(number, []byte(".")) {
		number = bytes.TrimSuffix(bytes.TrimRight(number, "0"), []byte("."))
	}
	var buf [40]byte
	return !bytes.Equal(strconv.AppendFloat(buf[:0], double, 'f', -1, 64), number)
}
