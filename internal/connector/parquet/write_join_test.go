package parquet

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
	"weir/stream"
)

func TestExtendingStopsAtWasteLimit(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var lines []string
	for range pqfile.MinAppendInPlaceBytes / 7 {
		lines = append(lines, fmt.Sprintf(`{"n":%d}`, random.Int64()))
	}
	e := inferredEncoding(lines[0])
	file := encodeFile(t, e.NewRowBuffer(), lines...)
	extension := func(more []byte) ([]byte, error) {
		section := func(b []byte) *io.SectionReader { return io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))) }
		return e.AppendableSuffix(section(file), []*io.SectionReader{section(more)})
	}
	if _, err := extension(encodeFile(t, inferredEncoding(nestedRows...).NewRowBuffer(), nestedRows...)); stream.ExitCode(err) != 65 {
		t.Errorf("other columns: %v", err)
	}
	for _, line := range lines[:100] {
		if tail := taptest.Must(extension(encodeFile(t, e.NewRowBuffer(), line))); tail != nil {
			file = append(file, tail...)
			lines = append(lines, line)
		}
	}
	copied := taptest.Must(joinFiles(file))
	if waste := len(file) - len(copied); waste <= 0 || waste > len(file)/obsoleteFooterDivisor {
		t.Errorf("a copy saves %d of %d bytes", waste, len(file))
	}
	for _, f := range [][]byte{file, copied} {
		if got, err := readLines(f); err != nil || got != strings.Join(lines, "\n")+"\n" {
			t.Errorf("other rows are read: %v", err)
		}
	}
	t.Run("DuckDB", func(t *testing.T) {
		t.Chdir(t.TempDir())
		compareWithDuckDB(t, file)
	})
}
