package parquet

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/taptest"
	"weir/internal/tier"
)

// runDuckDB runs SQL statements in the working directory, and returns the content of a file that they wrote.
func runDuckDB(t *testing.T, sql, resultPath string) []byte {
	t.Helper()
	tier.Need(t, "duckdb")
	cmd := exec.Command("duckdb", "-init", os.DevNull, "-c", "set autoinstall_known_extensions = false; "+sql)
	cmd.Env = append(os.Environ(), "TZ=UTC")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return taptest.Must(os.ReadFile(resultPath))
}

// compareWithDuckDB checks that weir and DuckDB convert a file into the same bytes. The only exception is where
// DuckDB's output is not valid JSON.
func compareWithDuckDB(t *testing.T, file []byte) {
	t.Helper()
	if err := os.WriteFile("in.parquet", file, 0o644); err != nil {
		t.Fatal(err)
	}
	duckDBText := string(runDuckDB(t, "copy (from 'in.parquet') to 'out.json'", "out.json"))
	want := strings.Split(strings.ReplaceAll(duckDBText, "NaN,Infinity,-Infinity", `"NaN","Infinity","-Infinity"`), "\n")
	weirText, err := readLines(file)
	got := strings.Split(weirText, "\n")
	if err != nil || len(got) != len(want) {
		t.Fatalf("%d lines, want %d: %v", len(got), len(want), err)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("row %d:\n got %s\nwant %s", i, got[i], want[i])
		}
	}
}

const mixedTypesQuery = `select i, i::int * -7 as small, i / 7 as f, 'text ' || i as s, 'k' || i % 5 as few, i % 3 = 0 as b,
	case when i % 4 > 0 then range(i % 5) end as l, map {i: {x: nullif(i % 2, 0)}} as m from range`

func TestReadsWhatDuckDBWrites(t *testing.T) {
	tier.Slow(t)
	t.Chdir(t.TempDir())
	compareWithDuckDB(t, runDuckDB(t, `copy (select * exclude ("union") from test_all_types(), range(2) order by range) to 'f.parquet'`, "f.parquet"))
	for i, codec := range []string{"uncompressed", "snappy", "gzip", "zstd", "brotli", "lz4_raw"} {
		options := fmt.Sprintf("(compression %s, parquet_version v%d, row_group_size 2048)", codec, 1+i%2)
		compareWithDuckDB(t, runDuckDB(t, "copy ("+mixedTypesQuery+"(5000) t(i)) to 'f.parquet' "+options, "f.parquet"))
	}
	compareWithDuckDB(t, runDuckDB(t, "copy ("+mixedTypesQuery+"(0) t(i)) to 'f.parquet'", "f.parquet"))
}

// DuckDB's pages have no checksums, so the damage reaches the decoders.
func TestDamagedPages(t *testing.T) {
	tier.Slow(t)
	t.Chdir(t.TempDir())
	for _, options := range []string{"(compression uncompressed, parquet_version v2)", "(compression lz4_raw)"} {
		checkEachByteDamaged(t, runDuckDB(t, "copy ("+mixedTypesQuery+"(30) t(i)) to 'f.parquet' "+options, "f.parquet"))
	}
}

func TestDuckDBReadsWhatIsWritten(t *testing.T) {
	t.Chdir(t.TempDir())
	var columns []connector.Column
	var lines []string
	for i, c := range conversions {
		if c[2] != "" {
			columns = append(columns, connector.Column{Name: fmt.Sprint("c", i), Type: c[0]})
			lines = append(lines, fmt.Sprintf(`{"c%d":%s}`, i, c[1]))
		}
	}
	compareWithDuckDB(t, encodeFile(t, NewEncoding(columns).NewRowBuffer(), lines...))
	e := inferredEncoding(nestedRows...)
	compareWithDuckDB(t, encodeFile(t, e.NewRowBuffer()))
	compareWithDuckDB(t, taptest.Must(joinFiles(encodeFile(t, e.NewRowBuffer(), slices.Repeat(nestedRows, 1000)...), encodeFile(t, e.NewRowBuffer(), nestedRows[0]))))

	// With wrong statistics, a filter would skip rows.
	const count = "(select count(*) from 'in.parquet' where "
	got := runDuckDB(t, "copy (select "+count+"n = 1), "+count+"n < 0), "+count+"n is null)) to 'n.csv' (header false)", "n.csv")
	if string(got) != "1001,1000,1000\n" {
		t.Errorf("the filters count %s", got)
	}
}
