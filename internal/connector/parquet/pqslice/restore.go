package pqslice

// A function's result is written by pyarrow, which reads types such as INT96, INTERVAL and GEOMETRY but writes others in
// their place. It also lacks the metadata of its input, or repeats what is no longer true. This file compares each column of
// a result with its namesake in the input, and gives back what still applies.

import (
	"cmp"
	"slices"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

// restoreTypes returns a function's result with the types and the metadata that its columns keep from the input.
func (s *sliceSource) restoreTypes(made tablePart) (tablePart, error) {
	columns, hasInt96 := slices.Clone(made.schema.root.children), false
	for i, column := range columns {
		original := s.part.schema.root.child(column.name, i)
		if original == nil {
			continue
		}
		restored := withOriginalTypes(column, original)
		isUnchanged := false
		if restored.hasTypeOf(original) && (original.geoEntry != "" || !restored.hasTypeOf(column)) {
			var err error
			if isUnchanged, err = s.hasAllValuesOf(&made, original); err != nil {
				return made, err
			}
		}
		if !isUnchanged {
			restored = new(*column)
		}
		restored.inheritEntries(original, isUnchanged)
		columns[i] = restored
	}
	schema := made.schema.withColumns(columns)
	if !schema.hasLayoutOf(s.part.schema) {
		schema.metadata = slices.DeleteFunc(slices.Clone(schema.metadata), func(p pqfile.KeyValue) bool { return isSchemaCopy(p.Key) })
	}
	if schema.geo = cmp.Or(schema.geo, s.part.schema.geo); schema.pandas == nil {
		schema.pandas = s.part.schema.pandas
	}
	before := made.schema.leaves()
	for i, leaf := range schema.leaves() {
		if made.rows > 0 && leaf.valueType != before[i].valueType { // The bounds follow the order of another type.
			statistics := &made.chunks[leaf.chunkIndex].MetaData.Statistics
			*statistics = chunkStatistics{NullCount: statistics.NullCount}
			hasInt96 = hasInt96 || leaf.valueType.kind == coltype.KindInt96
		}
	}
	if !hasInt96 {
		made.schema = schema
		return made, nil
	}
	file, err := encodeTable(schema, made)
	if err == nil {
		made, _, err = openOnlyPart(file)
	}
	return made, err
}

// withOriginalTypes returns a copy of f, in which each leaf has the type of the original if pyarrow turns that into its own.
func withOriginalTypes(f, original *tableField) *tableField {
	restored := *f
	if f.form != original.form {
		return &restored
	}
	restored.children = nil
	for i, child := range f.children {
		if counterpart := original.counterpart(child, i); counterpart != nil {
			child = withOriginalTypes(child, counterpart)
		}
		restored.children = append(restored.children, child)
	}
	if f.form == pqfile.FormPrimitive && f.standsFor(original) {
		restored.element, restored.valueType, restored.arrow = original.element, original.valueType, original.arrow
	}
	return &restored
}

// standsFor reports whether a primitive field has the type that pyarrow writes for one that it has read as original.
func (f *tableField) standsFor(original *tableField) bool {
	t := original.valueType
	if t.kind == coltype.KindInt96 {
		return f.arrow.id == arrowTimestamp && f.valueType.isTime() && f.arrow.timeZone == original.arrow.timeZone
	}
	isLost := t.annotation != "" || slices.Contains([]coltype.Kind{coltype.KindInterval, coltype.KindEnum, coltype.KindTime, coltype.KindTimeTZ}, t.kind)
	isStoredAlike := f.element.Type == original.element.Type && converterFor(f, original) == nil
	return isLost && isStoredAlike && f.valueType.annotation == "" && f.arrow.arrowStorage == original.arrow.arrowStorage
}

// hasAllValuesOf reports whether a column of the input has each value of its namesake in made. The function has then at
// most dropped, repeated or reordered its rows. Other bytes need not be geometries, or may be in other coordinates.
func (s *sliceSource) hasAllValuesOf(made *tablePart, column *tableField) (hasAll bool, _ error) {
	hasAll = true
	for _, leaf := range appendLeaves(nil, tableLeaf{tableField: &tableField{children: []*tableField{column}}}) {
		values, fitsNanos := make(map[string]bool), leaf.valueType.kind == coltype.KindInt96
		err := s.part.forEachValue(leaf, func(value []byte) {
			if values[string(value)] = true; fitsNanos {
				_, fitsNanos = coltype.AppendInt96AsNanos(nil, value)
			}
		})
		// The function gets INT96 as nanoseconds if all values fit, so another unit is its own choice.
		if err != nil || fitsNanos && made.sourceOf(leaf).field.valueType.secondDigits != 9 {
			return false, err
		}
		if err := made.forEachValue(leaf, func(value []byte) { hasAll = hasAll && values[string(value)] }); err != nil {
			return false, err
		}
	}
	return hasAll, nil
}

// forEachValue calls visit with each value of the part for a leaf, in the type of that leaf. It is valid during the call.
func (p *tablePart) forEachValue(leaf tableLeaf, visit func(value []byte)) error {
	if p.rows == 0 {
		return nil
	}
	c, err := p.newCursor(leaf)
	if err != nil {
		return err
	}
	var value, converted []byte
	for r := &c.reader; !r.AtEnd(); {
		if err := r.EnsureEntry(); err != nil {
			return err
		}
		if r.Defs[r.NextEntry] != r.MaxLevels.Def {
			r.NextEntry++
		} else if value = r.AppendValue(value[:0]); c.convert == nil {
			visit(value)
		} else {
			converted, _ = c.convert(converted[:0], value) // The two fields have the same type, or the leaf is INT96.
			visit(converted)
		}
	}
	return nil
}

// inheritEntries completes what the metadata says about a column of a result. An entry that equals the original's has
// merely passed through the function, so it stays only if it is still true.
func (f *tableField) inheritEntries(original *tableField, isUnchanged bool) {
	inherit := func(entry *string, originalEntry string, isTrue bool) {
		if isTrue {
			*entry = cmp.Or(*entry, originalEntry)
		} else if *entry == originalEntry {
			*entry = ""
		}
	}
	a, b := f.arrow, original.arrow
	keepsType := f.hasTypeOf(original) && a.arrowStorage == b.arrowStorage && a.dictionary == b.dictionary &&
		slices.Equal(a.extension(), b.extension())
	inherit(&f.pandasEntry, original.pandasEntry, keepsType)
	inherit(&f.featuresEntry, original.featuresEntry, f.hasTypeOf(original))
	inherit(&f.geoEntry, original.geoEntry, isUnchanged)
}
