package pqslice

// This file builds the outputs of a function from its results and its input slice.
//
// A dead letter names its row in the tap's file. Once a function has dropped or repeated rows, those no longer count up from
// Info.FirstRow, and the footer has their numbers under inputRowsKey. The value is empty if they are unknown.

import (
	"bytes"
	"cmp"
	"compress/flate"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/tableslice"
)

// sliceSource implements tableslice.Source.
type sliceSource struct {
	body       []byte
	part       tablePart
	info       tableslice.Info
	rowNumbers []int64 // nil if they are unknown
}

// Open returns the source for a slice. It uses the memory of body.
func Open(body []byte, info tableslice.Info) (tableslice.Source, error) {
	part, metadata, err := openOnlyPart(body)
	if err != nil {
		return nil, err
	}
	index, _ := part.schema.pandas.rangeIndex()
	part.schema.pandas = part.schema.pandas.withoutRangeIndex()
	if part.storeNamedIndex(index) {
		if body, err = encodeTable(part.schema, part); err != nil {
			return nil, err
		}
	}
	s := &sliceSource{body: body, part: part, info: info}
	if i := slices.IndexFunc(metadata, func(p pqfile.KeyValue) bool { return p.Key == inputRowsKey }); i >= 0 {
		s.rowNumbers = decodeRowNumbers(metadata[i].Value, part.rows)
		return s, nil
	}
	s.rowNumbers = make([]int64, part.rows)
	for i := range s.rowNumbers {
		s.rowNumbers[i] = info.FirstRow + int64(i)
	}
	return s, nil
}

func (s *sliceSource) Body() []byte { return s.body }

// maxSliceRows limits the memory for the numbers of a slice's rows.
const maxSliceRows = 1 << 26

// openOnlyPart returns the rows of a slice, and all keys of its footer. A part without rows has no chunks.
func openOnlyPart(body []byte) (tablePart, []pqfile.KeyValue, error) {
	file := pqfile.SectionOf(body)
	footer, _, err := pqfile.ReadFooter[tableFooter](file, file.Size())
	if err != nil {
		return tablePart{}, nil, err
	}
	schema, parts, err := openParts(file, footer, "")
	if err != nil {
		return tablePart{}, nil, err
	}
	if schema != nil && !slices.ContainsFunc(parts, func(p tablePart) bool { return p.rows > 0 }) {
		return tablePart{schema: schema}, footer.KeyValues, nil
	}
	if len(parts) != 1 || parts[0].rows > maxSliceRows {
		return tablePart{}, nil, fmt.Errorf("a slice must have one row group, with at most %d rows", maxSliceRows)
	}
	return parts[0], footer.KeyValues, nil
}

func (s *sliceSource) Derive(result tableslice.Result) ([]tableslice.Output, error) {
	made := tablePart{schema: &tableSchema{root: &tableField{form: pqfile.FormObject}}, rows: int64(len(result.Sources))}
	if len(result.File) > 0 || !result.Merges {
		var err error
		if made, _, err = openOnlyPart(result.File); err != nil {
			return nil, err
		}
		if made, err = s.restoreTypes(made); err != nil {
			return nil, err
		}
	}
	if made.rows == 0 && len(result.Sources) == 0 {
		if result.Merges {
			made.schema = s.mergedSchema(made.schema, made.schema.root.children)
		}
		output, err := s.encode(made, nil)
		return []tableslice.Output{output}, err
	}
	hasSources := result.Sources != nil || result.Merges
	if hasSources && (int64(len(result.Sources)) != made.rows || !s.hasRows(result.Sources)) {
		return nil, errors.New("a result does not fit the rows of its input")
	}
	return s.derive(made, result.Sources, result.Merges)
}

// hasRows reports whether rows are indexes into the source, in ascending order.
func (s *sliceSource) hasRows(rows []int32) bool {
	return len(rows) > 0 && slices.IsSorted(rows) && rows[0] >= 0 && int64(rows[len(rows)-1]) < s.part.rows
}

// derive halves the rows until each slice is small enough.
func (s *sliceSource) derive(made tablePart, sources []int32, merges bool) (outputs []tableslice.Output, err error) {
	part := made
	if merges {
		part, err = s.mergeInto(made, sources)
	}
	if stored, _ := part.size(); err == nil && stored <= tableslice.MaxBytes {
		var output tableslice.Output
		if output, err = s.encode(part, sources); err == nil && len(output.Body) <= tableslice.MaxBytes {
			return []tableslice.Output{output}, nil
		}
	}
	if err != nil && !errors.Is(err, errChunkTooLarge) {
		return nil, err
	}
	if made.rows == 1 {
		return nil, fmt.Errorf("a single row has more than %d MiB", tableslice.MaxBytes>>20)
	}
	for _, half := range [][2]int64{{0, made.rows / 2}, {made.rows / 2, made.rows}} {
		halfOfMade, err := made.takeRows(rowRange(half[0], half[1]))
		if err != nil {
			return nil, err
		}
		var halfOfSources []int32
		if sources != nil {
			halfOfSources = sources[half[0]:half[1]]
		}
		derived, err := s.derive(halfOfMade, halfOfSources, merges)
		if err != nil {
			return nil, err
		}
		outputs = append(outputs, derived...)
	}
	return outputs, nil
}

func rowRange(from, to int64) (rows []int32) {
	for row := from; row < to; row++ {
		rows = append(rows, int32(row))
	}
	return rows
}

// mergeInto returns the given rows of the source, with the columns of made added or in place of their namesakes.
func (s *sliceSource) mergeInto(made tablePart, sources []int32) (tablePart, error) {
	isMade := make(map[string]bool)
	for _, column := range made.schema.root.children {
		isMade[column.name] = true
	}
	kept := s.part
	kept.schema = kept.schema.withColumns(slices.DeleteFunc(slices.Clone(kept.schema.root.children), func(f *tableField) bool { return isMade[f.name] }))
	merged, err := kept.takeRows(sources)
	if err != nil {
		return made, err
	}
	merged.schema = s.mergedSchema(made.schema, merged.adoptColumns(made))
	return merged, nil
}

// mergedSchema returns the source's schema with madeColumns, which have the schema made, added or in place of their namesakes.
func (s *sliceSource) mergedSchema(made *tableSchema, madeColumns []*tableField) *tableSchema {
	columns := slices.Clone(s.part.schema.root.children)
	indexByName := make(map[string]int, len(columns))
	for i, column := range columns {
		indexByName[column.name] = i
	}
	for _, column := range madeColumns {
		if i, isReplaced := indexByName[column.name]; isReplaced {
			columns[i] = column
		} else {
			columns = append(columns, column)
		}
	}
	merged := s.part.schema.withColumns(columns)
	merged.hasArrow, merged.geo = merged.hasArrow || made.hasArrow, cmp.Or(merged.geo, made.geo)
	if merged.pandas == nil {
		merged.pandas = mergePandasMetadata(nil, made.pandas)
	}
	return merged
}

func areConsecutive[T int32 | int64](numbers []T) bool {
	for i, n := range numbers {
		if n != numbers[0]+T(i) {
			return false
		}
	}
	return true
}

// encode returns the slice for a part whose rows come from the given ones of the source. sources is nil if they are unknown.
func (s *sliceSource) encode(part tablePart, sources []int32) (output tableslice.Output, err error) {
	output.Info = tableslice.Info{Rows: part.rows, FirstRow: s.info.FirstRow, File: s.info.File}
	var numbers []int64
	if output.IsNumbered = sources != nil && s.rowNumbers != nil; output.IsNumbered {
		numbers = make([]int64, len(sources))
		for i, row := range sources {
			numbers[i] = s.rowNumbers[row]
		}
		output.Info.FirstRow = numbers[0]
	}
	schema := *part.schema
	if numbers == nil || !areConsecutive(numbers) {
		schema.metadata = sortedByKey(append(slices.Clip(schema.metadata), pqfile.KeyValue{Key: inputRowsKey, Value: encodeRowNumbers(numbers)}))
	}
	output.Body, err = encodeTable(&schema, part)
	return output, err
}

func (s *sliceSource) Separate(rows []int32) ([]tableslice.Output, error) {
	if !s.hasRows(rows) {
		return nil, errors.New("a bad row is not among those of the input")
	}
	destinations := slices.Repeat([]int{-1}, int(rows[len(rows)-1])+1)
	for i, row := range rows {
		destinations[row] = i
	}
	parts, err := s.part.divideRows(destinations, len(rows))
	if err != nil {
		return nil, err
	}
	outputs := make([]tableslice.Output, len(rows))
	for i, part := range parts {
		if outputs[i], err = s.encode(part, rows[i:i+1]); err != nil {
			return nil, err
		}
		outputs[i].Body = bytes.Clone(outputs[i].Body) // The original buffer has space for a much larger footer.
	}
	return outputs, nil
}

// encodeRowNumbers compresses the differences between ascending numbers, which are nearly all 1.
func encodeRowNumbers(numbers []int64) string {
	if numbers == nil {
		return ""
	}
	var steps []byte
	previous := int64(0)
	for _, n := range numbers {
		steps, previous = binary.AppendVarint(steps, n-previous), n
	}
	var compressed bytes.Buffer
	w, _ := flate.NewWriter(&compressed, flate.BestSpeed) // The level is valid, and a bytes.Buffer cannot fail.
	_, _ = w.Write(steps)
	_ = w.Close()
	return base64.StdEncoding.EncodeToString(compressed.Bytes())
}

// decodeRowNumbers returns nil unless text has the given count of numbers.
func decodeRowNumbers(text string, count int64) (numbers []int64) {
	compressed, _ := base64.StdEncoding.DecodeString(text) // Any error leaves too few numbers.
	steps, _ := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(compressed)), count*binary.MaxVarintLen64))
	for n := int64(0); int64(len(numbers)) < count; {
		step, size := binary.Varint(steps)
		if n += step; size <= 0 || n < 0 {
			return nil
		}
		numbers, steps = append(numbers, n), steps[size:]
	}
	return numbers
}
