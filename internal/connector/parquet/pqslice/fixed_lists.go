package pqslice

// pyarrow before release 26 cannot read a null in a list of a fixed size, so a sink's file with such a null states no size. Arrow's
// tensor needs that size. Without it, a field is still a tensor in this package, and a plain list with tensorKey in a footer.

import (
	"slices"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

// tensorKey has the metadata of the extension, with the shape of each value.
const tensorKey = "weir.tensor"

func (t arrowType) isTensor() bool {
	return slices.Contains(t.metadata, pqfile.KeyValue{Key: extensionNameKey, Value: coltype.TensorExtension})
}

// storedMetadata returns the metadata that a footer has for a field.
func (t arrowType) storedMetadata() []pqfile.KeyValue {
	if t.id == arrowFixedList || !t.isTensor() {
		return t.metadata
	}
	stored := slices.DeleteFunc(slices.Clone(t.metadata), isExtensionKey)
	for _, p := range t.metadata {
		if p.Key == extensionMetadataKey {
			stored = append(stored, pqfile.KeyValue{Key: tensorKey, Value: p.Value})
		}
	}
	return stored
}

// withTensorExtension is the inverse of storedMetadata. It may modify stored.
func withTensorExtension(stored []pqfile.KeyValue) []pqfile.KeyValue {
	i := slices.IndexFunc(stored, func(p pqfile.KeyValue) bool { return p.Key == tensorKey })
	if i < 0 || slices.ContainsFunc(stored, isExtensionKey) {
		return stored
	}
	stored[i].Key = extensionMetadataKey
	return sortedByKey(append(stored, pqfile.KeyValue{Key: extensionNameKey, Value: coltype.TensorExtension}))
}

// canDropSize reports whether f is a list of a fixed size that no extension type requires.
func (f *tableField) canDropSize() bool {
	return f.arrow.id == arrowFixedList && (f.arrow.isTensor() || len(f.arrow.extension()) == 0)
}

// withoutFixedSizes returns a copy of f for rows in which it may be null.
func (f *tableField) withoutFixedSizes() *tableField {
	copied := *f
	if f.canDropSize() {
		copied.arrow.arrowStorage = arrowStorage{id: arrowList}
	}
	if f.form == pqfile.FormObject {
		copied.children = nil
		for _, child := range f.children {
			copied.children = append(copied.children, child.withoutFixedSizes())
		}
	}
	return &copied
}

// dropSizesOfNullLists removes the fixed size from each list in the schema of parts that is null in some row.
func dropSizesOfNullLists(parts []tablePart) {
	if len(parts) == 0 || !parts[0].schema.hasArrow {
		return
	}
	for _, leaf := range parts[0].schema.leaves() {
		var def, ofElement uint8 // the definition levels of a value of f, and of an element of the nearest list around it
		for _, f := range leaf.ancestry {
			if f.isOptional {
				def++
			}
			isNull := func(p tablePart) bool { return p.hasLevelBetween(leaf, ofElement, def) }
			if f.canDropSize() && slices.ContainsFunc(parts, isNull) {
				f.arrow.arrowStorage = arrowStorage{id: arrowList}
			}
			if f.isRepeated() {
				def++
				ofElement = def
			}
		}
	}
}

// hasLevelBetween reports whether some entry of a leaf has a definition level from first on and below end.
func (p *tablePart) hasLevelBetween(leaf tableLeaf, first, end uint8) bool {
	if nulls := p.chunks[leaf.chunkIndex].MetaData.Statistics.NullCount; first == end || nulls.Valid && nulls.V == 0 {
		return false
	}
	c, err := p.newCursor(leaf)
	for err == nil && !c.reader.AtEnd() { // Damage is reported where the chunk is copied.
		if err = c.reader.EnsureEntry(); err == nil && slices.ContainsFunc(c.reader.Defs, func(def uint8) bool { return first <= def && def < end }) {
			return true
		}
		c.reader.NextEntry = len(c.reader.Defs)
	}
	return false
}
