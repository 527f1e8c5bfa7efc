package read

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/connector/text"
	"weir/internal/record/fieldprune"
)

func TestWholeRowsOfParquet(t *testing.T) {
	const count = 45_000 // in three row groups
	tap := newParquetTaps(t, newLongParquetTable(t, count), text.Config{Block: true})["file"].(*filesTap)
	read := tap.WholeRows()
	row := func(index, n int) fieldprune.PrunedRow {
		return fieldprune.PrunedRow{Text: fmt.Appendf(nil, `{"n":%d}`, n), Path: tap.Path, Line: uint64(index) + 1}
	}
	for _, n := range []int{0, 0, 1, 5, 14_999, 15_000, 44_999, 30_002, 29_999, 44_998, 2} {
		if got, err := read(row(n, n)); err != nil || string(got) != unprunedRow(n) {
			t.Errorf("row %d: got %s and %v, want %s", n, got, err, unprunedRow(n))
		}
	}
	for _, stale := range []fieldprune.PrunedRow{row(7, 8), row(count, count)} {
		if got, err := read(stale); err == nil || !strings.Contains(err.Error(), "was changed") {
			t.Errorf("line %d is not %s: got %s and %v, want an error", stale.Line, stale.Text, got, err)
		}
	}
}
