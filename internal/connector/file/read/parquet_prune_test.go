package read

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	pruning "weir/internal/record/fieldprune"
)

func unprunedRow(n int) string {
	return fmt.Sprintf(`{"list":%s,"n":%d}`, []string{"null", "[]", fmt.Sprintf("[%d,1]", n)}[n%3], n)
}

// newLongParquetTable returns a Parquet file with count rows from unprunedRow, in three row groups.
func newLongParquetTable(t *testing.T, count int) []byte {
	e := parquet.NewEncoding([]connector.Column{{Name: "list", Type: "bigint[]"}, {Name: "n", Type: "bigint"}})
	var groups []*io.SectionReader
	for first := 0; first < count; first += count / 3 {
		rows := e.NewRowBuffer()
		for i := range count / 3 {
			if err := rows.Add([]byte(unprunedRow(first+i)), nil); err != nil {
				t.Fatal(err)
			}
		}
		group := taptest.Must(rows.Finish())
		groups = append(groups, io.NewSectionReader(bytes.NewReader(group), 0, int64(len(group))))
	}
	var out bytes.Buffer
	if err := e.Join(&out, groups); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// Column pruning is switched off within a row group. Later rows have all columns, and every reader of the run gets the
// same records.
func TestPrunedParquetIsRepeatable(t *testing.T) {
	const count = 45_000
	file := newLongParquetTable(t, count)
	for _, kind := range []string{"file", "glob"} {
		gate := pruning.NewGate()
		cfg := text.Config{Block: true, BlockBytes: 150_000, JSON: true, Numbered: true}
		cfg = text.WithReadColumns(cfg, pruning.Columns{Gate: gate, Fields: []string{"n"}})
		files := newParquetTaps(t, file, cfg)[kind].(*filesTap)
		tap := files.SkipHistory(nil)
		r := taptest.Must(tap.Open(t.Context(), files.Partition, nil))
		defer r.Close()
		first, _, err := r.Next(t.Context())
		gate.Close()
		all := readPartition(t, tap, files.Partition, nil)
		if err != nil || all.err != nil || all.bodies[0] != string(first.Body) {
			t.Fatalf("%s: the first record has changed, or %v, %v", kind, err, all.err)
		}
		n, pruned := 0, 0
		for i, body := range all.bodies {
			lines := strings.Split(body, "\n")
			mayLack := all.headers[i][pruning.Header] != "" && len(lines) <= pruning.MaxNumberedLines
			for _, line := range lines {
				if mayLack && line == fmt.Sprintf(`{"n":%d}`, n) {
					pruned++
				} else if line != unprunedRow(n) {
					t.Fatalf("%s: row %d is %s, among %d with %v", kind, n, line, len(lines), all.headers[i])
				}
				n++
			}
			rest := readPartition(t, tap, files.Partition, all.positions[i])
			if rest.err != nil || !slices.Equal(rest.bodies, all.bodies[i+1:]) || !slices.EqualFunc(rest.headers, all.headers[i+1:], maps.Equal) {
				t.Fatalf("%s: other records follow record %d, or %v", kind, i, rest.err)
			}
		}
		if last := all.headers[len(all.headers)-1]; n != count || pruned < count/3 || last[pruning.Header] != "" {
			t.Errorf("%s: %d of %d rows are pruned, and the last have %v", kind, pruned, n, last)
		}
		readPartition(t, files.SkipHistory(all.history), files.Partition, nil).expectBodies(t, "")
	}
}
