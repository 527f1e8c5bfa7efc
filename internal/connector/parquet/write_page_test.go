package parquet

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
)

// buildChunkedFile assembles a file from large and small chunks, with single rows and rejected lines between them. It
// returns the file and the lines that it holds.
func buildChunkedFile(t *testing.T) (file []byte, lines []string) {
	e := inferredEncoding(nestedRows...)
	combined, chunk, serial := e.NewRowBuffer().(connector.ChunkedRowBuffer), e.NewRowBuffer().(connector.ChunkedRowBuffer), e.NewRowBuffer()
	add := func(to connector.RowBuffer, line string) {
		if to.Add([]byte(`{"s":"x","o":{"l":[[1,2.5]]}}`), nil) == nil || to.Add([]byte(line), nil) != nil || serial.Add([]byte(line), nil) != nil {
			t.Fatalf("a misfit is taken, or %s is refused", line)
		}
		lines = append(lines, line)
	}
	for i, count := range []int{1, 0, minEarlyPageBytes / 8, 2, 5, minEarlyPageBytes / 8, minEarlyPageBytes / 8} {
		for range count {
			add(chunk, nestedRows[i%len(nestedRows)])
		}
		chunk.EncodePending()
		combined.MoveFrom(chunk)
		add(combined, nestedRows[1])
	}
	if combined.Size() != serial.Size() || chunk.Size() != 0 || len(combined.(*rowBuffer).columns[0].pages) < 3 {
		t.Errorf("%d bytes instead of %d, %d left in the piece, or too few pages", combined.Size(), serial.Size(), chunk.Size())
	}
	return encodeFile(t, combined), lines
}

func TestChunksKeepOrderAndStatistics(t *testing.T) {
	file, lines := buildChunkedFile(t)
	if got, err := readLines(file); err != nil || got != strings.Join(lines, "\n")+"\n" {
		t.Errorf("other rows are read: %v", err)
	}
	meta, _, err := pqfile.ReadFooter[format.FileMetaData](bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	nulls := len(slices.DeleteFunc(lines, func(line string) bool { return line != nestedRows[1] }))
	if s := meta.RowGroups[0].Columns[0].MetaData.Statistics; s.NullCount != int64(nulls) || coltype.DecodeInt(s.MinValue) != -1<<63 || coltype.DecodeInt(s.MaxValue) != 1 {
		t.Errorf("got %+v", s)
	}
}

func TestDuckDBReadsChunkedFile(t *testing.T) {
	t.Chdir(t.TempDir())
	file, _ := buildChunkedFile(t)
	compareWithDuckDB(t, file)
}

// Package pqslice pins the slices of this file, and this test the encoding of its lines.
func TestEncodingNeverChanges(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	b := NewEncoding(columnsOf("id bigint; ok boolean; s text; l struct(a integer[], b double)[]")).NewRowBuffer().(*rowBuffer)
	for i := range 6000 {
		list := []string{"null", "[]", "[null]", `[{"a":[]},{"a":[1,null,3],"b":0.5}]`}[random.IntN(4)]
		if err := b.Add(fmt.Appendf(nil, `{"id":%d,"ok":%v,"s":"%s","l":%s}`, i, i%3 == 0, strings.Repeat("x", i%9), list), nil); err != nil {
			t.Fatal(err)
		}
		if k := random.IntN(100); k < len(b.columns) {
			b.writer.flushPage(b.leafColumns[k], &b.columns[k])
		}
	}
	got, want := taptest.Must(b.Finish()), taptest.Must(os.ReadFile("pqslice/testdata/sample.parquet"))
	if !bytes.Equal(got, want) {
		t.Errorf("the file has %d bytes, which differ from the %d of the sample", len(got), len(want))
	}
}
