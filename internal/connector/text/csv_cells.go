package text

// A function that takes frames needs numbers and booleans, and each of its batches needs the same types. A tap of CSV therefore
// chooses the types once, from its first rows, and stores them in its LedgerDir. It then marks each cell with the type of its column
// (docbuffer.Cell), so no other role or node needs to know the choice.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"weir/internal/base/atomicfile"
	"weir/internal/base/fieldpath"
	"weir/internal/connector/csv"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

const (
	// columnTypesFile has the csv.ColumnTypes that a tap has detected, as JSON.
	columnTypesFile = "column-types.json"
	// maxTypeSampleBytes limits the text from whose rows the types are chosen.
	maxTypeSampleBytes = 8 << 20
)

// A cellTyping is shared by all readers of a tap.
type cellTyping struct {
	declared csv.ColumnTypes
	spelling docbuffer.Spelling

	mu    sync.Mutex      // held while the types are chosen, so that all readers get the same
	types csv.ColumnTypes // nil until then
}

// WithCellTypes returns c for a tap that marks the cells of CSV with their types, of which it detects those that are not declared.
func WithCellTypes(c Config, declared csv.ColumnTypes, spelling docbuffer.Spelling) Config {
	c.cellTyping = &cellTyping{declared: declared, spelling: spelling}
	return c
}

// choose returns the stored types, or else stores those that detect returns. They are nil as long as it finds no row.
func (t *cellTyping) choose(dir string, detect func() csv.ColumnTypes) (csv.ColumnTypes, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.types != nil {
		return t.types, nil
	}
	var types csv.ColumnTypes
	path := filepath.Join(dir, columnTypesFile)
	stored, err := []byte(nil), fs.ErrNotExist
	if dir != "" {
		stored, err = os.ReadFile(path)
	}
	if err == nil {
		err = json.Unmarshal(stored, &types)
	} else if errors.Is(err, fs.ErrNotExist) {
		if types, err = detect(), nil; types != nil && dir != "" {
			err = storeColumnTypes(path, types)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("keep the types of the CSV columns in %s: %w", path, err)
	}
	if types != nil {
		maps.Copy(types, t.declared)
	}
	t.types = types
	return types, nil
}

func storeColumnTypes(path string, types csv.ColumnTypes) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	text, _ := json.Marshal(types) // Strings always encode.
	return atomicfile.Write(path, text)
}

// detectTypes samples the first listed file, which is the same on each node. If that has no rows, it samples the current one.
func (r *CSVReader) detectTypes() (types csv.ColumnTypes) {
	if listed, isListed := r.src.(ListedSource); isListed && listed.FirstListedPath() != "" {
		types = r.detectTypesOfFile(listed.FirstListedPath())
	}
	if types == nil && r.files != nil && !r.polled && !r.files.MayBlock() {
		types = r.detectTypesOfFile(r.path)
	}
	if types == nil {
		types = r.format.DetectTypes(r.buf[min(r.head+r.preambleBytes, len(r.buf)):], r.atEOF || r.atFileEnd)
	}
	return types
}

// detectTypesOfFile returns nil for a file that cannot be read, which fails when it is its turn.
func (r *CSVReader) detectTypesOfFile(path string) csv.ColumnTypes {
	in, err := r.files.Reopen(path)
	if err != nil {
		return nil
	}
	defer in.Close() // The file is only read.
	text, err := io.ReadAll(io.LimitReader(in, maxTypeSampleBytes))
	isComplete := err == nil && len(text) < maxTypeSampleBytes
	f, err := csv.Detect(text, dialectOfFile(r.cfg, path), MaxRecordBytes(r.cfg), isComplete, true, r.legacyParsing)
	if err != nil || f == nil || f.Unclear != "" || r.nameColumns(f) != nil {
		return nil
	}
	return f.DetectTypes(text[min(f.Size, len(text)):], isComplete)
}

// markCells replaces the cells in the rows of out that a frame does not get as strings.
func (r *CSVReader) markCells(out *stream.Out) {
	marker := docbuffer.NewMarker(xxh3.Hash(out.Body))
	marked, copied, rowEnd := r.markedBody[:0], 0, 0
	for row := range bytes.Lines(out.Body) {
		rowEnd += len(row)
		for name, value := range fieldpath.Members(slices.Clip(row)) {
			t := cmp.Or(r.columnTypes[string(name)], csv.Text)
			if value[0] != '"' || t == csv.Text && len(value) > len(`""`) {
				continue
			}
			detail := string(t[:1])
			if cell := value[1 : len(value)-1]; !r.format.Fits(t, cell) {
				detail = docbuffer.CellMisfit + url.QueryEscape(r.describeMisfit(string(name), t, cell))
			}
			start := rowEnd - cap(value) // The capacity of value ends with its row.
			marked = append(marked, out.Body[copied:start]...)
			marked, copied = marker.AppendValue(marked, docbuffer.Cell, r.cfg.cellTyping.spelling, detail, value), start+len(value)
		}
	}
	if copied > 0 {
		r.markedBody = append(marked, out.Body[copied:]...)
		out.Body, out.Buffers = r.markedBody, docbuffer.NewSet(marker.Buffer())
	}
}

func (r *CSVReader) describeMisfit(column string, t csv.ColumnType, cell []byte) string {
	wider := csv.Text
	if t == csv.Integer && r.format.Fits(csv.Float, cell) {
		wider = csv.Float
	}
	return fmt.Sprintf("the column %.100q of the CSV has the type %s, which %.40q does not fit: correct the cell, or set types: {%.100[1]q: %[4]s} on the tap",
		column, t, cell, wider)
}
