package parquet

// This file gives a tap the raw bytes of the values that a Reader spells, so that it can emit them as buffers.

import (
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/text"
)

// CollectBinaryValues returns a queue that gets each binary value from an output offset on, or nil if the Reader may prune or
// makes slices. It must be called before Resume and Read.
func (r *Reader) CollectBinaryValues(use text.BufferUse, from int64) *text.BinaryValues {
	if r.in.Pruning.Gate == nil && r.in.SliceRows == 0 {
		r.binaryValues = text.NewBinaryValues(use, from)
	}
	return r.binaryValues
}

// watchBinaryValues makes the binary columns within n add their values to r.binaryValues.
func (r *Reader) watchBinaryValues(n *pqfile.Node) {
	switch {
	case n.Form == pqfile.FormMap: // A key is the name of a member, and so stays text.
		r.watchBinaryValues(n.Children[0].Children[1])
	case n.Form != pqfile.FormPrimitive:
		for _, child := range n.Children {
			r.watchBinaryValues(child)
		}
	case n.Element != nil && coltype.FromElement(n.Element).Kind == coltype.KindBlob:
		c := n.Columns[0]
		render := c.RenderJSON
		c.KeepsDictionaryRaw = true
		c.RenderJSON = func(dst, raw []byte) []byte {
			spelled := render(dst, raw)
			r.binaryValues.Add(r.linesOffset+int64(len(dst)), r.linesOffset+int64(len(spelled)), raw)
			return spelled
		}
	}
}
