package pqslice

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/format"
	"github.com/zeebo/xxh3"

	"weir/internal/base/hivepath"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/internal/record/tableslice"
	"weir/internal/tier"
)

func TestSplitAndJoinKeepAllRows(t *testing.T) {
	const rows = 3000
	file := sampleFile(t, rows)
	want := taptest.Must(readLines(file))
	for _, limit := range []int{7, 1024, 1025, rows - 1, rows, tableslice.DefaultRows} {
		parts := taptest.Must(split(file, Input{SliceRows: limit}))
		var got strings.Builder
		for i, slice := range parts {
			if n, wantRows := footerOf(slice).NumRows, int64(min(limit, rows-i*limit)); n != wantRows {
				t.Fatalf("rows: %d: slice %d has %d rows, want %d", limit, i, n, wantRows)
			}
			got.WriteString(taptest.Must(readLines(slice)))
		}
		joined := taptest.Must(flush(newSliceSink(), parts...))
		if got.String() != want || taptest.Must(readLines(joined)) != want || len(footerOf(joined).RowGroups) != 1 {
			t.Errorf("rows: %d: the slices or their %d joined groups differ from the file", limit, len(footerOf(joined).RowGroups))
		}
	}
}

// fixedSample has 6,000 rows like those of sampleFile, as a sink of lines has written them.
const fixedSample = "testdata/sample.parquet"

// Positions and record IDs depend on the bytes of slices. If a new release of a compressor changes them, a run that an
// earlier release of weir has started would read its files again.
func TestSlicesNeverChange(t *testing.T) {
	file := withSchema(taptest.Must(os.ReadFile(fixedSample)), func(s *tableSchema) { s.hasArrow = true })
	var parts [][]byte
	for _, rows := range []int{1000, maxTinyRows, tableslice.DefaultRows} {
		parts = append(parts, taptest.Must(split(file, Input{SliceRows: rows, Hive: hivepath.ParseColumns("year=2024/f")}))...)
	}
	if got, want := xxh3.Hash(slices.Concat(parts...)), uint64(0xe045f0b64271cdee); got != want {
		t.Errorf("the slices have the hash %#x, want %#x", got, want)
	}
}

func TestSplitKeepsSnappy(t *testing.T) {
	file := taptest.Must(os.ReadFile(fixedSample))
	schema, parts, _ := openTable(pqfile.SectionOf(file), "")
	part := parts[0]
	for _, leaf := range schema.leaves() {
		b := newChunkBuilder(leaf, tableslice.MaxBytes)
		b.metadata.Codec = format.Snappy
		if err := taptest.Must(part.newCursor(leaf)).copyRows(b, part.rows); err != nil {
			t.Fatal(err)
		}
		part.chunks[leaf.chunkIndex] = b.finish()
	}
	all := taptest.Must(split(taptest.Must(encodeTable(schema, part)), Input{SliceRows: maxTinyRows}))
	var lines strings.Builder
	for _, slice := range all {
		if codec := footerOf(slice).RowGroups[0].Columns[0].MetaData.Codec; codec != format.Snappy {
			t.Errorf("a slice has the codec %v, want Snappy", codec)
		}
		lines.WriteString(taptest.Must(readLines(slice)))
	}
	if lines.String() != taptest.Must(readLines(file)) {
		t.Error("the slices have other rows than the file")
	}
	if got, want := xxh3.Hash(slices.Concat(all...)), uint64(0xd24dcf290a20a914); got != want { // TestSlicesNeverChange says why.
		t.Errorf("the slices have the hash %#x, want %#x", got, want)
	}
}

func TestLargeGroupsAreCopiedUndecoded(t *testing.T) {
	file := sampleFile(t, 20_000)
	chunk := footerOf(file).RowGroups[0].Columns[2].MetaData
	pages := file[chunk.DataPageOffset:][:chunk.TotalCompressedSize]
	slice := taptest.Must(split(file, Input{SliceRows: tableslice.DefaultRows}))[0]
	other := declaredFile(t, "id double; extra text", `{"id":0.5}`)
	joined := taptest.Must(flush(newSliceSink(), other, slice, other, other))
	if groups := len(footerOf(joined).RowGroups); !bytes.Contains(slice, pages) || !bytes.Contains(joined, pages) || groups != 3 {
		t.Errorf("the pages were not copied, or the output has %d groups instead of 3", groups)
	}
}

func TestUnevenRowsAreSplitBySize(t *testing.T) {
	tier.Slow(t)
	const largeRows = 5
	large := `{"v":"` + strings.Repeat("x", tableslice.MaxUncompressedBytes/4) + `"}`
	file := declaredFile(t, "v text", append(slices.Repeat([]string{large}, largeRows), slices.Repeat([]string{"{}"}, 95)...)...)
	rows := int64(0)
	for _, slice := range taptest.Must(split(file, Input{SliceRows: tableslice.DefaultRows})) {
		group := footerOf(slice).RowGroups[0]
		if rows += group.NumRows; group.TotalByteSize > tableslice.MaxUncompressedBytes {
			t.Errorf("a slice has %d bytes", group.TotalByteSize)
		}
	}
	if rows != 100 {
		t.Errorf("the slices have %d rows, want 100", rows)
	}
}

func TestSlicesHaveSelectedAndHiveColumns(t *testing.T) {
	const pandas = `{"columns":[{"name":"a"},{"name":"b"}],"index_columns":[{"kind":"range","name":null,"start":10,"stop":16,"step":2}]}`
	file := withSchema(declaredFile(t, "a bigint; b bigint", `{"a":1,"b":2}`, `{"a":3}`, `{"b":4}`), func(s *tableSchema) {
		s.hasArrow, s.root.children[1].arrow = true, arrowType{arrowStorage: arrowStorage{id: arrowDuration}}
		s.metadata = []pqfile.KeyValue{{Key: "k", Value: "v"}, {Key: sparkSchemaKey, Value: "{}"}}
		s.adoptPandasMetadata(pandas)
	})
	hive := hivepath.ParseColumns("app=web/n=7/none=__HIVE_DEFAULT_PARTITION__/f")
	last := taptest.Must(split(file, Input{SliceRows: 2, Columns: []string{"n", "b", "none", "app"}, Hive: hive}))[1]
	wantLines(t, last, `{"n":7,"b":4,"none":null,"app":"web"}`)
	schema := schemaOf(last)
	index, _ := schema.pandas.rangeIndex()
	got := fmt.Sprint(schema.root.typeName(), schema.metadata, index.Start, index.Stop, schema.root.children[1].pandasEntry)
	if want := `struct(n bigint, b duration(0), none null, app text)[{k v}] 14 16{"name":"b"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if _, hasRange := schemaOf(taptest.Must(flush(newSliceSink(), last))).pandas.rangeIndex(); hasRange {
		t.Error("the output has the index of one slice")
	}
}
