package systemtest

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"weir/internal/base/fileformat"
	"weir/internal/servertest"
	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

// formatRows are the rows that each file must have, as DuckDB prints them. A value has a comma and quotes, which CSV must protect.
const formatRows = `{"id":"a1","city":"Rome, \"IT\""}` + "\n" + `{"id":"a2","city":"Zürich"}` + "\n"

// duckDBFormats has, by format, DuckDB's options for writing it, and its function for reading it. Plain text has the rows as JSON.
var duckDBFormats = map[fileformat.Format]struct{ write, read string }{
	fileformat.Text:      {"format json", "read_ndjson('%s')"},
	fileformat.JSON:      {"format json", "read_json('%s')"},
	fileformat.JSONLines: {"format json", "read_ndjson('%s')"},
	fileformat.CSV:       {"format csv", "read_csv('%s', delim = ',', header = true)"},
	fileformat.TSV:       {"format csv, delimiter '\t'", "read_csv('%s', delim = '\t', header = true)"},
	fileformat.Parquet:   {"format parquet", "read_parquet('%s')"},
}

// TestEachFormatInEachConnector takes each name of the table through each connector of files or objects. DuckDB writes what the
// taps read, and reads what the sinks write.
func TestEachFormatInEachConnector(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "duckdb", "python3")
	r := newConnectorRig(t, "unused")
	server := miniotest.Start(t, "bucket")
	r.env = server.Env()
	duckDB := func(query string) string {
		cmd := exec.Command("duckdb", "-jsonlines", "-c", query)
		cmd.Dir = r.dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", query, err, out)
		}
		return string(out)
	}
	download := func(prefix, path string) {
		client := miniotest.Client(t, server)
		for info := range client.ListObjects(t.Context(), "bucket", minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
			object, err := client.GetObject(t.Context(), "bucket", info.Key, minio.GetObjectOptions{})
			r.must(err)
			data, err := io.ReadAll(object)
			r.must(err)
			r.writeFile(path, string(data))
		}
	}
	r.writeFile("rows.jsonl", formatRows)
	r.writeFile("items.py", "def items(rows):\n    yield from rows\n")
	r.writeFile("rows.json", "["+strings.Replace(formatRows, "\n", ",", 1)+"]")
	for _, extension := range fileformat.Extensions() {
		for _, compression := range []string{"", ".gz", ".zst"} {
			name, dir := "x"+extension+compression, "case"+extension+compression+".d"
			tools, isWritable := duckDBFormats[fileformat.Of(name)]
			isWritable = isWritable && (extension != ".parquet" || compression == "")
			if !isWritable && compression == ".zst" {
				continue
			}
			r.must(os.MkdirAll(filepath.Join(r.dir, dir, "in"), 0o777))
			r.writeFile("write.yaml", strings.NewReplacer("DIR", dir, "NAME", name).Replace(formatSinksPipeline))
			if !isWritable {
				if output, code := r.runWeir("lint", "write.yaml"); code != 78 || extension != ".parquet" && strings.Count(output, "cannot write") != 5 {
					t.Errorf("%s: got exit code %d, want each sink rejected:\n%s", name, code, output)
				}
				continue
			}
			if output, code := r.runWeir("run", "write.yaml"); code != 0 {
				t.Fatalf("%s: got exit code %d:\n%s", name, code, output)
			}
			download(dir+"/series/", dir+"/series-"+name)
			download(dir+"/object/", dir+"/object-"+name)
			for _, output := range []string{"file-", "rows-", "directory/rows-", "series-", "object-"} {
				if got := duckDB("from " + fmt.Sprintf(tools.read, dir+"/"+output+name)); got != formatRows {
					t.Errorf("DuckDB reads %s as\n%s", output+name, got)
				}
			}

			input := dir + "/in/" + name
			options := tools.write + map[string]string{".gz": ", compression gzip", ".zst": ", compression zstd"}[compression]
			duckDB(fmt.Sprintf("copy (from 'rows.jsonl') to '%s' (%s)", input, options))
			data, err := os.ReadFile(filepath.Join(r.dir, input))
			r.must(err)
			putObjects(t, server, map[string]string{input: string(data)})
			for _, tap := range []string{"file: " + input, "glob: '" + dir + "/in/*" + name[1:] + "'", "s3: 's3://bucket/" + input + "'", "directory: " + dir + "/in"} {
				r.writeFile("read.yaml", "pipeline: p\ngraph: in -> copy -> out\nroles:\n  in: {tap: {"+tap+"}}\n  copy: {jq: '{id, city}'}\n  out: {sink: stdout}\n")
				output, code := r.runWeir("run", "read.yaml")
				// A directory does not say in the pipeline file that its files are CSV.
				needsKey := strings.HasPrefix(tap, "directory") && fileformat.Of(name).IsDelimited()
				if needsKey && (code != 65 || !strings.Contains(output, "csv: true")) || !needsKey && (code != 0 || !strings.Contains(output, formatRows)) {
					t.Errorf("%s: got exit code %d:\n%s", tap, code, output)
				}
			}
		}
	}
}

const formatSinksPipeline = `
pipeline: p
graph: |
  rows -> file
  each -> input
  rows -> series
  files -> split -> directory
  split -> object
roles:
  rows:      {tap: {file: rows.jsonl}}
  each:      {tap: {glob: 'rows.json?'}}
  files:     {tap: {glob: 'row?.json'}, records: file}
  split:     {function: 'items.py:items'}
  file:      {sink: {file: 'DIR/file-NAME'}}
  input:     {sink: {file: 'DIR/{input}-NAME'}}
  series:    {sink: {s3: 's3://bucket/DIR/series/{n}-NAME'}}
  directory: {sink: {directory: DIR/directory, name: '{stem}-NAME'}}
  object:    {sink: {s3: 's3://bucket/DIR/object/{stem}-NAME'}}
`

// TestNonFiniteNumbersInTables checks that the columns of numbers get the NaN and the infinities that a function returns.
func TestNonFiniteNumbersInTables(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3", "psql", "sqlite3")
	r, url := newConnectorRig(t, "unused"), servertest.Postgres(t).URL()
	r.writeFile("in.jsonl", "1\n2\n3\n4\n")
	r.writeFile("tasks.py", `def score(n):
    value = [1.5, float("nan"), float("-inf"), None][n - 1]
    return {"n": n, "score": value, "label": value if n == 2 else "Infinity"}
`)
	r.writeFile("p.yaml", `pipeline: p
graph: in -> score -> postgres, sqlite
roles:
  in:       {tap: {file: in.jsonl}}
  score:    {function: 'tasks.py:score'}
  postgres: {sink: {postgres: {url: '${URL}', table: t, columns: {n: 'json:n', score: 'json:score', label: 'json:label'}}}}
  sqlite:   {sink: {sqlite: {file: out.db, table: t, columns: {n: 'json:n', score: 'json:score', label: 'json:label'}}}}
`)
	query := func(want, program string, args ...string) {
		cmd := exec.Command(program, args...)
		cmd.Dir = r.dir
		if got, err := cmd.CombinedOutput(); err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v, want %q", cmd, got, err, want)
		}
	}
	query("", "psql", url, "-qc", "CREATE TABLE t (id bytea, line integer, n integer, score float8, label text, PRIMARY KEY (id, line))")
	if output, code := r.runWeir("run", "p.yaml", "--set", "URL="+url); code != 0 {
		t.Fatalf("got exit code %d:\n%s", code, output)
	}
	query("1.5|Infinity\nNaN|\n-Infinity|Infinity\n|Infinity\n", "psql", url, "-Atc", "SELECT score, label FROM t ORDER BY n")
	// SQLite has no NaN.
	query("1.5|real|text\n|null|null\n-Inf|real|text\n|null|text\n", "sqlite3", "out.db", "SELECT score, typeof(score), typeof(label) FROM t ORDER BY n")
}
