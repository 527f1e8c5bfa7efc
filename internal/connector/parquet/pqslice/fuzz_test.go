package pqslice

import (
	"bytes"
	"encoding/base64"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/internal/record/tableslice"
	"weir/stream"
)

func fuzzSeeds(t testing.TB) [][]byte {
	nested := withSchema(sampleFile(t, 6), func(s *tableSchema) {
		s.hasArrow = true
		s.adoptPandasMetadata(`{"columns":[{"name":"id"}],"index_columns":[{"kind":"range","start":0,"stop":6,"step":1}]}`)
	})
	// Without compression and checksums, a changed byte reaches the levels and the values.
	plain := declaredFile(t, "id integer; l struct(a real[])[]", `{"id":1,"l":[{"a":[1,2]},null]}`, `{"l":[]}`, `{"id":3}`)
	return [][]byte{nested, uncompressed(plain), uncompressed(dictionaryFile(arrowDictionary{8, true, false}, []string{"a", "bc"}, 1, 0, 1))}
}

// uncompressed returns a file of one row group with pages that have neither compression nor checksums.
func uncompressed(file []byte) []byte {
	decoder := taptest.Must(zstd.NewReader(nil))
	defer decoder.Close()
	footer, out := footerOf(file), []byte(pqfile.Magic)
	for i := range footer.RowGroups[0].Columns {
		m := &footer.RowGroups[0].Columns[i].MetaData
		location, start := m.location(), int64(len(out))
		for pages := file[pqfile.FirstPageOffset(&location):][:m.TotalCompressedSize]; len(pages) > 0; {
			h := new(format.PageHeader)
			pages = pages[taptest.Must(pqfile.UnmarshalThrift(pages, h)):]
			data := taptest.Must(decoder.DecodeAll(pages[:h.CompressedPageSize], nil))
			pages = pages[h.CompressedPageSize:]
			h.CompressedPageSize, h.CRC = h.UncompressedPageSize, 0
			out = slices.Concat(out, taptest.Must(thrift.Marshal(new(thrift.CompactProtocol), h)), data)
		}
		m.Codec, m.DataPageOffset, m.DictionaryPageOffset, m.TotalCompressedSize = format.Uncompressed, start, 0, int64(len(out))-start
	}
	return taptest.Must(pqfile.AppendFooter(out, footer))
}

// maxFuzzedRows keeps a footer that claims billions of nulls from taking minutes.
const maxFuzzedRows = 1000

func claimsManyRows(file []byte) bool {
	footer := footerOf(file)
	return footer != nil && slices.ContainsFunc(footer.RowGroups, func(g tableGroup) bool { return g.NumRows > maxFuzzedRows })
}

// checkSplitsSafely checks that arbitrary bytes give an error for bad data, or slices with the same rows.
func checkSplitsSafely(t *testing.T, file []byte) {
	if claimsManyRows(file) {
		return
	}
	want, readErr := readLines(file)
	for _, limit := range []int{2, tableslice.DefaultRows} {
		parts, err := split(file, Input{SliceRows: limit})
		if err != nil && stream.ExitCode(err) != 65 {
			t.Fatal(err)
		}
		if err != nil || readErr != nil {
			continue
		}
		var got strings.Builder
		for _, slice := range parts {
			lines, err := readLines(slice)
			if got.WriteString(lines); err != nil {
				t.Fatalf("rows: %d: a slice of a readable file: %v", limit, err)
			}
		}
		if got.String() != want {
			t.Fatalf("rows: %d: got %q, want %q", limit, got.String(), want)
		}
	}
}

// checkJoinsSafely checks that two arbitrary slices give an error for bad data or for their types, or a file with all rows.
func checkJoinsSafely(t *testing.T, a, b []byte) {
	if claimsManyRows(a) || claimsManyRows(b) {
		return
	}
	joined, err := flush(newSliceSink(), a, b)
	if code := stream.ExitCode(err); err != nil && code != 65 && code != 78 {
		t.Fatal(err)
	}
	first, errA := readLines(a)
	second, errB := readLines(b)
	if err != nil || errA != nil || errB != nil {
		return
	}
	if got, err := readLines(joined); err != nil || strings.Count(got, "\n") != strings.Count(first+second, "\n") {
		t.Fatalf("got %q, %v from %q and %q", got, err, first, second)
	}
}

func TestDamagedTablesAreHandledSafely(t *testing.T) {
	for _, file := range fuzzSeeds(t)[1:] {
		for i := range file {
			damaged := bytes.Clone(file)
			damaged[i] ^= 0x02
			checkSplitsSafely(t, damaged)
			checkJoinsSafely(t, file, damaged)
		}
	}
}

func FuzzSplitter(f *testing.F) {
	for _, file := range fuzzSeeds(f) {
		f.Add(file)
	}
	f.Fuzz(checkSplitsSafely)
}

func FuzzJoiner(f *testing.F) {
	seeds := fuzzSeeds(f)
	for i, file := range seeds {
		f.Add(file, file)
		f.Add(file, seeds[(i+1)%len(seeds)])
	}
	f.Fuzz(checkJoinsSafely)
}

// FuzzArrowSchema checks that whatever is adopted from a schema survives encoding.
func FuzzArrowSchema(f *testing.F) {
	file := fuzzSeeds(f)[0]
	f.Add(taptest.Must(base64.StdEncoding.DecodeString(encodeArrowSchema(schemaOf(file).root, []pqfile.KeyValue{{Key: "k", Value: "v"}}))))
	f.Fuzz(func(t *testing.T, message []byte) {
		first, second := schemaOf(file), schemaOf(file)
		want := encodeArrowSchema(first.root, first.adoptArrowSchema(base64.StdEncoding.EncodeToString(message)))
		if got := encodeArrowSchema(second.root, second.adoptArrowSchema(want)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}
