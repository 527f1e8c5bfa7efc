package systemtest

import (
	"bytes"
	"database/sql"
	"encoding/csv"
	"fmt"
	"os"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

const csvToTablePipeline = `
pipeline: tabled
graph: in -> work -> out
roles:
  in:   {tap: {file: in.csv, csv: true}, records: block}
  work: {exec: [cat], mode: line, rate: 8000/s}
  out:  {sink: {sqlite: {file: out.db, table: t, columns: {id: json:id, note: json:note}}}}
`

// TestCSVImportSurvivesKills kills and restarts the nodes that load a CSV file into a table. The table must end up with
// each row exactly once.
func TestCSVImportSurvivesKills(t *testing.T) {
	tier.In(t, tier.E2E)
	const rows = 40_000
	tc := newTestCluster(t, csvToTablePipeline, "v1", "in=in", "work=work", "out=out")
	var text bytes.Buffer
	w := csv.NewWriter(&text)
	note := func(id int) string { return strings.Repeat("a \"quote\",\n", id%5) + fmt.Sprint(id) }
	_ = w.Write([]string{"id", "note"}) // Writes to a buffer cannot fail.
	for id := range rows {
		_ = w.Write([]string{fmt.Sprint(id), note(id)})
	}
	w.Flush()
	if err := os.WriteFile(tc.path("in.csv"), text.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, n := range tc.nodes {
		n.start()
	}
	for i, victims := range [][]*testNode{{tc.node("in")}, {tc.node("out")}, {tc.node("in"), tc.node("work"), tc.node("out")}} {
		tc.awaitStatus("rows in the table", func(st api.Status) bool {
			return len(st.Pipelines) == 1 && st.Pipelines[0].LinesOut > uint64(1+i)*rows/8
		})
		tc.kill(victims...)
		for _, n := range victims {
			n.start()
		}
	}
	tc.awaitStatus("the end of the run", isFinished)
	db, err := sql.Open("sqlite", tc.path("out.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	found, err := db.Query("SELECT id, note FROM t ORDER BY CAST(id AS INTEGER)")
	if err != nil {
		t.Fatal(err)
	}
	defer found.Close()
	id := 0
	for ; found.Next(); id++ {
		var gotID, got string
		if err := found.Scan(&gotID, &got); err != nil || gotID != fmt.Sprint(id) || got != note(id) {
			t.Fatalf("row %d is %s, %q, %v", id, gotID, got, err)
		}
	}
	if id != rows || found.Err() != nil {
		t.Errorf("the table has %d rows of %d, %v", id, rows, found.Err())
	}
}
