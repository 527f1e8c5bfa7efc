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

// duckdb runs statements in the working directory, and returns a file that they have written.
func duckdb(t *testing.T, sql, result string) []byte {
	t.Helper()
	tier.Need(t, "duckdb")
	cmd := exec.Command("duckdb", "-init", os.DevNull, "-c", "set autoinstall_known_extensions = false; "+sql)
	cmd.Env = append(os.Environ(), "TZ=UTC")
	if said, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, said)
	}
	return taptest.Must(os.ReadFile(result))
}

// readsAlike compares the lines of a file with those of DuckDB, to the byte. Only where these are no JSON do they differ.
func readsAlike(t *testing.T, file []byte) {
	t.Helper()
	if err := os.WriteFile("in.parquet", file, 0o644); err != nil {
		t.Fatal(err)
	}
	theirs := string(duckdb(t, "copy (from 'in.parquet') to 'out.json'", "out.json"))
	want := strings.Split(strings.ReplaceAll(theirs, "NaN,Infinity,-Infinity", `"NaN","Infinity","-Infinity"`), "\n")
	ours, err := linesOf(file)
	got := strings.Split(ours, "\n")
	if err != nil || len(got) != len(want) {
		t.Fatalf("%d lines, want %d: %v", len(got), len(want), err)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("row %d:\n got %s\nwant %s", i, got[i], want[i])
		}
	}
}

const mixed = `select i, i::int * -7 as small, i / 7 as f, 'text ' || i as s, 'k' || i % 5 as few, i % 3 = 0 as b,
	case when i % 4 > 0 then range(i % 5) end as l, map {i: {x: nullif(i % 2, 0)}} as m from range`

func TestReadsWhatDuckDBWrites(t *testing.T) {
	tier.Slow(t)
	t.Chdir(t.TempDir())
	readsAlike(t, duckdb(t, `copy (select * exclude ("union") from test_all_types(), range(2) order by range) to 'f.parquet'`, "f.parquet"))
	for i, codec := range []string{"uncompressed", "snappy", "gzip", "zstd", "brotli", "lz4_raw"} {
		options := fmt.Sprintf("(compression %s, parquet_version v%d, row_group_size 2048)", codec, 1+i%2)
		readsAlike(t, duckdb(t, "copy ("+mixed+"(5000) t(i)) to 'f.parquet' "+options, "f.parquet"))
	}
	readsAlike(t, duckdb(t, "copy ("+mixed+"(0) t(i)) to 'f.parquet'", "f.parquet"))
}

// These pages have no checksums, so the damage reaches the decoders.
func TestDamagedPages(t *testing.T) {
	tier.Slow(t)
	t.Chdir(t.TempDir())
	for _, options := range []string{"(compression uncompressed, parquet_version v2)", "(compression lz4_raw)"} {
		survivesDamage(t, duckdb(t, "copy ("+mixed+"(30) t(i)) to 'f.parquet' "+options, "f.parquet"))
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
	readsAlike(t, finish(t, NewEncoding(columns).NewRowBuffer(), lines...))
	e := learned(nested...)
	readsAlike(t, finish(t, e.NewRowBuffer()))
	readsAlike(t, taptest.Must(join(finish(t, e.NewRowBuffer(), slices.Repeat(nested, 1000)...), finish(t, e.NewRowBuffer(), nested[0]))))

	// With wrong statistics, a filter would skip rows.
	const count = "(select count(*) from 'in.parquet' where "
	got := duckdb(t, "copy (select "+count+"n = 1), "+count+"n < 0), "+count+"n is null)) to 'n.csv' (header false)", "n.csv")
	if string(got) != "1001,1000,1000\n" {
		t.Errorf("the filters count %s", got)
	}
}
