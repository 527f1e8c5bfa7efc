package parquet

// This file finds the values that JSON cannot carry exactly.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"unicode/utf8"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/text"
)

// watchInexactValues makes the selected columns reject text that is not UTF-8, and the numbers that would not reach a
// function exactly.
func (r *Reader) watchInexactValues() {
	for _, column := range r.root.Children {
		r.watchLeaves(column, column)
	}
}

func (r *Reader) watchLeaves(n, column *pqfile.Node) {
	for _, child := range n.Children {
		r.watchLeaves(child, column)
	}
	if n.Form != pqfile.FormPrimitive || n.Element == nil {
		return
	}
	switch t := coltype.FromElement(n.Element); t.Kind {
	case coltype.KindText, coltype.KindEnum, coltype.KindJSON:
		r.watchText(n.Columns[0], column.Name)
	case coltype.KindDouble, coltype.KindReal, coltype.KindFloat16:
		r.watchNumbers(n.Columns[0], column, isQuoted)
	case coltype.KindDecimal:
		if t.Precision > coltype.DoublePrecision {
			r.watchNumbers(n.Columns[0], column, exceedsDouble)
		}
	}
}

// watchText sets r.valueErr, unless the tap has `encoding: utf-8`, which asks for the replacement of invalid bytes.
func (r *Reader) watchText(c *pqfile.ColumnReader, column string) {
	if r.in.Text.Encoding != "" {
		return
	}
	render := c.RenderJSON
	c.RenderJSON = func(dst, raw []byte) []byte {
		if !utf8.Valid(raw) && r.valueErr == nil {
			r.valueErr = pqfile.RejectionError(fmt.Sprintf("has text that is not UTF-8 in the column %.60q: name the others in columns, "+
				"or to replace the invalid bytes, set encoding: utf-8 on a tap without records: table", column))
		}
		return render(dst, raw)
	}
}

// watchNumbers runs the tap's text.TypeCheck at the first inexact value of c. It sets r.valueErr if that fails, or if the value
// is a NaN or an infinity that may reach a function without its type.
func (r *Reader) watchNumbers(c *pqfile.ColumnReader, column *pqfile.Node, isInexact func(value []byte) bool) {
	mayLoseType := text.MayLoseType(r.in.Text, column.Name)
	if text.TypeCheckOf(r.in.Text) == nil && !mayLoseType {
		return
	}
	render, isChecked := c.RenderJSON, false
	c.RenderJSON = func(dst, raw []byte) []byte {
		rendered := render(dst, raw)
		if value := rendered[len(dst):]; !isChecked && isInexact(value) {
			isChecked = true
			if r.valueErr == nil {
				r.valueErr = r.checkTypes([]*pqfile.Node{column}, true)
			}
			if r.valueErr == nil && isQuoted(value) && mayLoseType {
				r.valueErr = fmt.Errorf("%s: %w", r.in.Name, text.NonFiniteError(column.Name, value, nonFiniteRemedy))
			}
		}
		return rendered
	}
}

const nonFiniteRemedy = "let the column reach the function from a tap, past no program and no step that renames it or computes with it"

// checkTypes runs the tap's text.TypeCheck, if it has one, for some top-level columns.
func (r *Reader) checkTypes(columns []*pqfile.Node, hasInexactValue bool) error {
	check := text.TypeCheckOf(r.in.Text)
	if check == nil {
		return nil
	}
	schema, _ := json.Marshal(pqfile.TypeOf(&pqfile.Node{Form: pqfile.FormObject, Children: columns})) // These types cannot cause an error.
	return check(r.in.Name, schema, hasInexactValue)
}

// isQuoted reports whether a value is a JSON string, which for a float stands for NaN or infinity.
func isQuoted(value []byte) bool { return value[0] == '"' }

// exceedsDouble reports whether a number without an exponent is printed as another after it was parsed as a double.
func exceedsDouble(number []byte) bool {
	significant := bytes.Trim(number, "-0.")
	if len(significant)-bytes.Count(significant, []byte(".")) <= coltype.DoublePrecision {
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
