package parquet

// A sink writes an array of any size, but a tap spells it as a list, which may exceed record-max. Where binary values become
// buffers, such a list therefore becomes an array again. Its data is parsed from the text, so that shorter rows cost nothing more.

import (
	"bytes"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/record/docbuffer"
)

// allowLongArrays raises the limit on the text of those lists within n that may become arrays.
func allowLongArrays(n *pqfile.Node) {
	if n.Form == pqfile.FormMap {
		return
	}
	n.MayBeArray = n.Form == pqfile.FormList && len(n.Columns) == 1
	for _, child := range n.Children {
		allowLongArrays(child)
	}
}

// collectLongArrays adds the lists within a value that exceed maxBytes to r.binaryValues. The value is a part of lines,
// and path is that of its field.
func (r *Reader) collectLongArrays(n *pqfile.Node, path string, value, lines []byte, maxBytes int) {
	if len(value) <= maxBytes || n.Form != pqfile.FormObject && n.Form != pqfile.FormList {
		return
	}
	f := pqfile.TypeOf(n)
	f.SetTraits(path, pqslice.TraitsOfColumns(&r.footer, r.fullRoot))
	if d, data := parseArray(f, value); data != nil {
		start := r.linesOffset + int64(cap(lines)-cap(value))
		r.binaryValues.AddArray(start, start+int64(len(value)), d, data)
		return
	}
	i := 0
	for _, member := range fieldpath.Members(value) { // A row has every field, in the order of the schema.
		name := ""
		if n.Form == pqfile.FormObject {
			name = n.Children[i].Name
		}
		r.collectLongArrays(n.Children[i], coltype.ChildPath(path, name), member, lines, maxBytes)
		i = min(i+1, len(n.Children)-1)
	}
}

// parseArray returns the array for the JSON of a list. data is nil unless that is rectangular, and has only numbers or booleans.
func parseArray(f *coltype.Field, list []byte) (d docbuffer.Descriptor, data []byte) {
	d = docbuffer.Descriptor{Kind: docbuffer.Array, Spelled: true}
	for ; f.Kind == coltype.KindList; f = f.Fields[0] {
		d.Shape = append(d.Shape, 0)
	}
	if d.DType = f.DType(); d.DType == "" || len(d.Shape) == 0 || f.Arrow.DurationTick != 0 {
		return d, nil
	}
	var parse func(list []byte, axis int) bool
	parse = func(list []byte, axis int) bool {
		length := 0
		for _, item := range fieldpath.Members(list) {
			fits, end := false, len(data)+d.DType.ItemSize()
			if length++; axis+1 < len(d.Shape) {
				fits = parse(item, axis+1)
			} else if data, fits = f.AppendConverted(data, item, bytes.Trim(item, `"`), true); fits {
				data = data[:end] // Parquet stores a small integer in 32 bits, of which the lowest come first.
			}
			if !fits || len(data) > docbuffer.MaxBytes {
				return false
			}
		}
		if d.Shape[axis] == 0 {
			d.Shape[axis] = length
		}
		return length > 0 && length == d.Shape[axis]
	}
	if !parse(list, 0) {
		return d, nil
	}
	return d, slices.Clip(data)
}
