package parquet

// pandas stores an index of consecutive integers, such as IDs, only as a range in its metadata. A Reader outputs that index if
// Input.Columns names it. It does not by default, because the checkpoints of earlier releases count the bytes of lines without it.

import (
	"slices"
	"strconv"
)

// An indexColumn computes the values of a range index.
type indexColumn struct {
	rangeIndex
	node *schemaNode
}

// namedRangeIndex returns the file's index and its name, or "" unless that is a range with a name.
func (r *Reader) namedRangeIndex() (rangeIndex, string) {
	schema := &tableSchema{root: new(tableField)}
	if i := slices.IndexFunc(r.footer.KeyValues, func(p keyValue) bool { return p.Key == pandasKey }); i >= 0 {
		schema.adoptPandasMetadata(r.footer.KeyValues[i].Value)
	}
	index, _ := schema.pandas.rangeIndex()
	return index, index.nameFor(r.footer.NumRows)
}

// addIndexColumn makes a named range index selectable, unless root has a column of that name. Slices keep their index anyway.
func (r *Reader) addIndexColumn(root *schemaNode) {
	if len(r.in.Columns) == 0 || r.in.SliceRows > 0 {
		return
	}
	index, name := r.namedRangeIndex()
	if name != "" && !slices.ContainsFunc(root.children, func(n *schemaNode) bool { return n.name == name }) {
		r.index = &indexColumn{index, &schemaNode{isScalar: true}}
		r.index.node.rename(name)
		root.addChild(r.index.node)
	}
}

// moveTo gives the column the value that it has in a row of the file. c may be nil.
func (c *indexColumn) moveTo(row int64) {
	if c != nil {
		c.node.constant = strconv.AppendInt(c.node.constant[:0], c.Start+row*c.Step, 10)
	}
}
