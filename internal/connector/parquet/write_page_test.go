package parquet

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

// buildChunkedFile assembles a file from large and small chunks, with single rows and rejected lines between them. It
// returns the file and the lines that it holds.
func buildChunkedFile(t *testing.T) (file []byte, lines []string) {
	e := inferredEncoding(nestedRows...)
	combined, chunk, serial := e.NewRowBuffer().(connector.ChunkedRowBuffer), e.NewRowBuffer().(connector.ChunkedRowBuffer), e.NewRowBuffer()
	add := func(to connector.RowBuffer, line string) {
		if to.Add([]byte(`{"s":"x","o":{"l":[[1,2.5]]}}`)) == nil || to.Add([]byte(line)) != nil || serial.Add([]byte(line)) != nil {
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
