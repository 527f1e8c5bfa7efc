package parquet

// This file gives an existing file the sink's declared or widened columns, one row group at a time:
//
//  1. A tensor that has become nested lists keeps its values, and gets new levels.
//  2. A top-level column whose type is unchanged is copied without being decoded.
//  3. The other columns are decoded to JSON and encoded again, which fails rather than lose a value.
//
// Arrays, whose JSON would be many times their size, thus take the last step only if the type of their column changes otherwise.

import (
	"io"
	"iter"
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/connector/text"
)

// oldFile is a file that is being converted.
type oldFile struct {
	*io.SectionReader
	meta       *format.FileMetaData
	root       *coltype.Field // with the file's Arrow traits
	tree       *pqfile.Node
	nodeByName map[string]*pqfile.Node // the children of tree
}

func newOldFile(file *io.SectionReader, meta *format.FileMetaData) (old oldFile, err error) {
	old = oldFile{SectionReader: file, meta: meta, nodeByName: make(map[string]*pqfile.Node)}
	if old.root, err = pqfile.TypeOfFile(meta.Schema); err != nil {
		return old, err
	}
	old.root.SetTraits("", pqslice.TraitsByPath(meta.Schema, pqfile.KeyValuesOf(meta.KeyValueMetadata)))
	if old.tree, err = pqfile.ParseSchema(meta.Schema); err != nil {
		return old, err
	}
	for _, n := range old.tree.Children {
		old.nodeByName[n.Name] = n
	}
	if slices.ContainsFunc(meta.RowGroups, func(g format.RowGroup) bool { return len(g.Columns) != len(old.tree.Columns) }) {
		return old, pqfile.ErrForeignFile
	}
	return old, nil
}

// convertFile yields each row group of a file as a complete file with the sink's columns, for the caller to join.
func (e *fileEncoding) convertFile(file *io.SectionReader, meta *format.FileMetaData) iter.Seq2[*io.SectionReader, error] {
	return func(yield func(*io.SectionReader, error) bool) {
		old, err := newOldFile(file, meta)
		if err == nil && e.root.FindMissingField(old.root) != "" {
			err = text.BadDataErrorf("the Parquet file has the column %.60q: add that to columns, or move the file away", e.root.FindMissingField(old.root))
		}
		if err != nil {
			yield(nil, err)
			return
		}
		for i := range meta.RowGroups {
			converted, err := e.convertRowGroup(old, &meta.RowGroups[i])
			if !yield(pqfile.SectionOf(converted), err) || err != nil {
				return
			}
		}
	}
}

func (e *fileEncoding) convertRowGroup(old oldFile, group *format.RowGroup) ([]byte, error) {
	if tensors := findNestedTensors(old.root, e.root); len(tensors) > 0 {
		nested, err := old.nestTensors(group, tensors)
		if err != nil {
			return nil, err
		}
		old, group = nested, &nested.meta.RowGroups[0]
	}
	rows := &rowBuffer{fileEncoding: e, numRows: group.NumRows}
	rows.initColumns()
	changed, changedFields, decoded := &coltype.Field{Kind: coltype.KindStruct}, []*outputField(nil), &pqfile.Node{Form: pqfile.FormObject}
	for _, f := range e.layout.children {
		n := old.nodeByName[f.Name]
		if n != nil && e.canCopy(f, old.root.Lookup(f.Name), n, group) {
			for k, c := range n.Columns {
				if err := old.copyChunk(rows, f.firstColumn+k, &group.Columns[c.Index].MetaData); err != nil {
					return nil, err
				}
			}
			continue
		}
		if changed.Fields, changedFields = append(changed.Fields, f.Field), append(changedFields, f); n != nil {
			decoded.AddChild(n)
		}
	}
	partial := &fileEncoding{columnsDeclared: e.columnsDeclared, usesInputTypes: e.usesInputTypes, mayWiden: e.mayWiden}
	partial.setSchema(changed)
	encoded := &rowBuffer{fileEncoding: partial, readsParquet: true}
	if len(changedFields) > 0 {
		if err := old.addAsJSON(encoded, decoded, group); err != nil {
			return nil, err
		}
	}
	for _, f := range changedFields {
		encoded.columns = encoded.columns[copy(rows.columns[f.firstColumn:f.endColumn], encoded.columns):]
	}
	rows.unevenLists = encoded.unevenLists
	return rows.Finish()
}

// canCopy reports whether the chunks of a top-level column, which has the type before and the node n, are valid for f as they are.
func (e *fileEncoding) canCopy(f *outputField, before *coltype.Field, n *pqfile.Node, group *format.RowGroup) bool {
	if f.TypeName() != before.TypeName() || !keepsSizes(f.Field, before) {
		return false
	}
	for i, c := range n.Columns {
		leaf := e.leafColumns[f.firstColumn+i]
		hasSameStorage := c.MaxLevels == leaf.Levels && c.Typ == leaf.typ && (c.Typ != format.FixedLenByteArray || c.Width == leaf.width)
		if !hasSameStorage || !isEncodedAsUsual(&group.Columns[c.Index].MetaData) {
			return false
		}
	}
	return true
}

// isEncodedAsUsual reports whether a chunk has the encodings of a rowBuffer. That of a slice may have others.
func isEncodedAsUsual(chunk *format.ColumnMetaData) bool {
	return chunk.Codec == format.Zstd && slices.Equal(chunk.Encoding, pageEncodings)
}

// keepsSizes reports whether each list of a fixed size within f has it in before too, which has the same fields.
func keepsSizes(f, before *coltype.Field) bool {
	t := f.Traits()
	isKept := t.Length == 0 || t.Length == before.Arrow.Length && t.ExtensionMetadata == before.Arrow.ExtensionMetadata
	return isKept && slices.EqualFunc(f.Fields, before.Fields, keepsSizes)
}

// copyChunk makes the pages of a chunk those of a column of rows.
func (old oldFile) copyChunk(rows *rowBuffer, column int, chunk *format.ColumnMetaData) error {
	pages := encodedPage{data: make([]byte, chunk.TotalCompressedSize), // readOwnFooter has checked the size.
		uncompressedSize: int(chunk.TotalUncompressedSize), numEntries: int(chunk.NumValues)}
	pages.stats.NullCount = chunk.Statistics.NullCount
	lowest, highest := chunk.Statistics.MinValue, chunk.Statistics.MaxValue
	if areIntegers := len(lowest) == len(highest) && (len(lowest) == 4 || len(lowest) == 8); areIntegers && rows.leafColumns[column].hasBounds {
		pages.stats.MinValue, pages.stats.MaxValue = lowest, highest
	}
	rows.columns[column].pages = []encodedPage{pages}
	return pqfile.ReadFullAt(old, pages.data, chunk.DataPageOffset)
}

// startChunk moves the cursor of a column to the start of a row group.
func (old oldFile) startChunk(c *pqfile.ColumnReader, group *format.RowGroup) error {
	m := &group.Columns[c.Index].MetaData
	return c.StartChunk(old, old.Size(), &pqfile.ColumnChunk{MetaData: pqfile.ChunkMetadata{
		Type: m.Type, Codec: m.Codec, NumValues: m.NumValues, TotalCompressedSize: m.TotalCompressedSize, DataPageOffset: m.DataPageOffset,
	}})
}

// addAsJSON adds each row of a group to rows, with only the columns that are children of selection.
func (old oldFile) addAsJSON(rows *rowBuffer, selection *pqfile.Node, group *format.RowGroup) (err error) {
	rows.initColumns()
	for _, c := range selection.Columns {
		if err := old.startChunk(c, group); err != nil {
			return pqfile.DescribeError("the file", err)
		}
	}
	line := []byte("{}")
	for range group.NumRows {
		if len(selection.Children) > 0 {
			if line, err = selection.AppendObject(line[:0]); err != nil {
				return pqfile.DescribeError("the file", err)
			}
		}
		if err := rows.Add(line, nil); err != nil {
			return text.BadDataErrorf("in a row that it has, %w", err)
		}
	}
	return nil
}

// findNestedTensors returns the tensors within before that are nested lists in after, which may be nil. It gives them their Shape.
func findNestedTensors(before, after *coltype.Field) (tensors []*coltype.Field) {
	if after == nil || after.Kind != before.Kind {
		return nil
	}
	if before.Kind == coltype.KindList && len(before.Fields[0].Fields) == 0 && after.Fields[0].Kind == coltype.KindList {
		if before.AdoptShapes("", map[string]coltype.ArrowTraits{"": before.Arrow}); before.IsTensor() {
			return []*coltype.Field{before}
		}
	}
	for _, f := range before.Fields {
		tensors = append(tensors, findNestedTensors(f, after.Lookup(f.Name))...)
	}
	return tensors
}

// nestTensors returns a file with one row group, in which some tensors of old.root are nested lists.
func (old oldFile) nestTensors(group *format.RowGroup, tensors []*coltype.Field) (oldFile, error) {
	flat, nested := new(fileEncoding), new(fileEncoding)
	flat.setSchema(old.root)
	nested.setSchema(old.root.WithoutShapes(func(f *coltype.Field) bool { return slices.Contains(tensors, f) }))
	tensorOf := make(map[int]*outputField) // by leaf column
	flat.layout.forEach(func(f *outputField) {
		if slices.Contains(tensors, f.Field) {
			tensorOf[f.firstColumn] = f
		}
	})
	rows := &rowBuffer{fileEncoding: nested, numRows: group.NumRows}
	rows.initColumns()
	for i, c := range old.tree.Columns {
		var err error
		switch chunk := &group.Columns[i].MetaData; {
		case c.MaxLevels != flat.leafColumns[i].Levels || !isEncodedAsUsual(chunk):
			err = text.BadDataErrorf("the Parquet file has tensors from slices, which cannot become lists: move the file away")
		case tensorOf[i] == nil:
			err = old.copyChunk(rows, i, chunk)
		default:
			if err = old.startChunk(c, group); err == nil {
				err = rows.addNestedLevels(i, c, tensorOf[i])
			}
		}
		if err != nil {
			return old, err
		}
	}
	data, err := rows.Finish()
	if err != nil {
		return old, err
	}
	meta, err := readOwnFooter(pqfile.SectionOf(data))
	if err != nil {
		return old, err
	}
	return newOldFile(pqfile.SectionOf(data), meta)
}

// addNestedLevels copies the pages of a tensor's chunk to a column that has one list for each dimension.
func (b *rowBuffer) addNestedLevels(column int, from *pqfile.ColumnReader, tensor *outputField) error {
	c, last := &b.columns[column], len(tensor.Shape)-1
	position := make([]int, len(tensor.Shape)) // of the previous element
	for c.hasBuffers = true; !from.AtEnd(); from.NextEntry = len(from.Defs) {
		if err := from.EnsureEntry(); err != nil {
			return pqfile.DescribeError("the file", err)
		}
		values := 0
		for i, def := range from.Defs {
			rep := from.Reps[i]
			if rep <= tensor.Rep { // The entry starts a tensor.
				clear(position)
			} else {
				axis := last
				for position[axis]++; axis > 0 && position[axis] == tensor.Shape[axis]; position[axis]++ {
					position[axis] = 0
					axis--
				}
				rep += uint8(axis)
			}
			if def == from.MaxLevels.Def {
				values++
			}
			if def > tensor.Def { // The entry is an element, and each further list adds two levels.
				def += uint8(2 * last)
			}
			c.defs, c.reps = append(c.defs, def), append(c.reps, rep)
		}
		c.data = append(c.data, from.Values.Data[:values*from.Width]...)
		b.writer.flushPage(b.leafColumns[column], c)
	}
	return nil
}

// forEach calls visit with s and with each field within it.
func (s *outputField) forEach(visit func(*outputField)) {
	visit(s)
	for _, f := range s.children {
		f.forEach(visit)
	}
}
