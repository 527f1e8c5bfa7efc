package parquet

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
)

// pieced returns a file of large and small pieces, with single rows and misfits between them, and its lines.
func pieced(t *testing.T) (file []byte, lines []string) {
	e := learned(nested...)
	all, piece, serial := e.NewRowBuffer().(connector.ChunkedRowBuffer), e.NewRowBuffer().(connector.ChunkedRowBuffer), e.NewRowBuffer()
	add := func(to connector.RowBuffer, line string) {
		if to.Add([]byte(`{"s":"x","o":{"l":[[1,2.5]]}}`)) == nil || to.Add([]byte(line)) != nil || serial.Add([]byte(line)) != nil {
			t.Fatalf("a misfit is taken, or %s is refused", line)
		}
		lines = append(lines, line)
	}
	for i, count := range []int{1, 0, packBytesMin / 8, 2, 5, packBytesMin / 8, packBytesMin / 8} {
		for range count {
			add(piece, nested[i%len(nested)])
		}
		piece.EncodePending()
		all.MoveFrom(piece)
		add(all, nested[1])
	}
	if all.Size() != serial.Size() || piece.Size() != 0 || len(all.(*rows).columns[0].pages) < 3 {
		t.Errorf("%d bytes instead of %d, %d left in the piece, or too few pages", all.Size(), serial.Size(), piece.Size())
	}
	return finish(t, all), lines
}

func TestPiecesKeepOrderAndStatistics(t *testing.T) {
	file, lines := pieced(t)
	if got, err := linesOf(file); err != nil || got != strings.Join(lines, "\n")+"\n" {
		t.Errorf("other rows are read: %v", err)
	}
	meta, _, err := readFooter[format.FileMetaData](bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	nulls := len(slices.DeleteFunc(lines, func(line string) bool { return line != nested[1] }))
	if s := meta.RowGroups[0].Columns[0].MetaData.Statistics; s.NullCount != int64(nulls) || intOf(s.MinValue) != -1<<63 || intOf(s.MaxValue) != 1 {
		t.Errorf("got %+v", s)
	}
}

func TestDuckDBReadsPieces(t *testing.T) {
	t.Chdir(t.TempDir())
	file, _ := pieced(t)
	readsAlike(t, file)
}
