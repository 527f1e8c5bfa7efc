package parquet

// pandas stores an index of consecutive integers, such as IDs, only as a range in its metadata. A Reader outputs that index as
// the last column. That depends on the tap's key `index`, because the checkpoints of earlier releases count the bytes of lines without it.

import (
	"fmt"
	"slices"
	"strconv"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/connector/text"
)

// An indexColumn computes the values of a range index.
type indexColumn struct {
	start, step int64
	node        *pqfile.Node
}

// addIndexColumn adds a named range index to root, unless that has a column of the same name. The splitter does so for slices.
func (r *Reader) addIndexColumn(root *pqfile.Node) error {
	use, selectsColumns := text.RangeIndexUseOf(r.in.Text), len(r.in.Columns) > 0
	if use == text.DropRangeIndex && !selectsColumns || r.in.SliceRows > 0 {
		return nil
	}
	name, start, step := pqslice.NamedRangeIndex(&r.footer)
	switch {
	case name == "" || slices.ContainsFunc(root.Children, func(n *pqfile.Node) bool { return n.Name == name }):
	case use == text.RejectRangeIndex && !selectsColumns:
		return pqfile.RejectionError(fmt.Sprintf("has the index %.60q, which pandas has stored in no column: "+
			"set index: true on the tap to read it, or index: false to drop it", name))
	default:
		r.index = &indexColumn{start, step, &pqfile.Node{IsScalar: true}}
		r.index.node.Rename(name)
		root.AddChild(r.index.node)
	}
	return nil
}

// moveTo gives the column the value that it has in a row of the file. c may be nil.
func (c *indexColumn) moveTo(row int64) {
	if c != nil {
		c.node.Constant = strconv.AppendInt(c.node.Constant[:0], c.start+row*c.step, 10)
	}
}
