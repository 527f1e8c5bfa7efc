package main

import "context"

// job is some work, and the tools that do it. Its commands run in the directory of the inputs, with the number of their lines in $N.
type job struct {
	name   string
	env    string            // a variable that it needs; "": none
	needs  string            // a program that setup or after runs; "": none
	files  map[string]string // that its commands read
	setup  string            // runs once, and is not measured
	before string            // runs before each tool, and is not measured
	after  string            // likewise behind it. Then the file out has the result
	json   bool              // the result is JSON lines
	tools  []tool            // the first is weir

	special bool // It is no everyday job, and so no part of their mean beside DuckDB.

	serve func(ctx context.Context, dir string) (stop func(), err error) // starts a server that it needs; nil: none
}

// tool is one way to do a job. The target of weir is in seconds. That of another tool is weir's wall time as a share of its own.
type tool struct {
	name, program, command string
	target                 float64
}

var weirRun = tool{"weir run", "weir", "weir run weir.yaml", 0}

// pipeline is the file weir.yaml.
func pipeline(graph, roles string) map[string]string {
	return map[string]string{"weir.yaml": "pipeline: bench\ngraph: " + graph + "\nroles:" + roles + "\n"}
}

// partitions compares a partition for each of the thousand URLs with one file of the same format.
func partitions(ext string) job {
	j := job{
		name: "1,000 partitions of ." + ext,
		files: pipeline("in -> out", `
  in:  {tap: {file: in.jsonl}}
  out: {sink: {file: 'parts/${name}.`+ext+`'}}`),
		before: "rm -rf parts; mkdir -p parts/one; sync",
		after:  "gzip -dcf parts/*/* >out",
		tools: []tool{
			{"weir run", "weir", "weir run weir.yaml --set 'name={json:url}/{n}'", 0},
			{"weir into one file", "weir", "weir run weir.yaml --set name=one/all", 2},
		},
	}
	if ext == "parquet" {
		j.needs = "duckdb"
		j.after = `duckdb -c "copy (from 'parts/*/*.parquet') to 'out' (format json)"`
	}
	return j
}

const (
	filter = `select(.status >= 500) | {url, status, country: .user.country}`
	jq     = `jq -c '` + filter + `'`

	benthos = `
input: {file: {paths: [in.jsonl], scanner: {lines: {}}}}
pipeline:
  processors:
    - mapping: 'root = if this.status >= 500 { {"url": this.url, "status": this.status, "country": this.user.country} } else { deleted() }'` + benthosEnds

	// follow reads $N lines of a pipeline that never ends.
	follow = `mkfifo out.fifo; weir run weir.yaml >out.fifo & head -n $N out.fifo >out; kill $!; wait`

	// hits is the table of the CSV, with the key by which weir drops duplicates. \copy fills that by the defaults.
	hits = `psql -q "$BENCH_POSTGRES" -c 'drop table if exists weir_bench' -c "create table weir_bench (
		id text default '0123456789abcdef0123456789abcdef', line bigserial, n bigint, url text, status int, ms numeric, primary key (id, line))" -c checkpoint`

	// rows makes the table that a Postgres tap reads.
	rows = `psql -q "$BENCH_POSTGRES" -c 'drop table if exists weir_bench_rows' \
		-c 'create table weir_bench_rows (n bigint primary key, url text, status int, ms numeric)' \
		-c '\copy weir_bench_rows from in.csv csv header' -c 'vacuum analyze weir_bench_rows' -c checkpoint`

	// rowsAsJSON converts what a plain \copy has written, so that it can be compared with weir's result.
	rowsAsJSON = `[ ! -e out.tsv ] || awk '{ printf "{\"n\":%s,\"url\":\"%s\",\"status\":%s,\"ms\":%s}\n", $1, $2, $3, $4 }' out.tsv >out`
)

var (
	weirPrints = tool{"weir run", "weir", "weir run weir.yaml >out", 0}
	copyRows   = tool{`psql, \copy`, "psql", `psql -q "$BENCH_POSTGRES" -c '\copy weir_bench_rows to out.tsv'`, 2}
)

var jobs = []job{{
	name: "filter and reshape", json: true,
	files: map[string]string{"benthos.yaml": benthos, "weir.yaml": pipeline("in -> short -> out", `
  in:    {tap: {file: in.jsonl}}
  short: {jq: '`+filter+`'}
  out:   {sink: {file: out}}`)["weir.yaml"]},
	tools: []tool{
		weirRun,
		{"jq", "jq", jq + " in.jsonl >out", 0.15},
		{"DuckDB", "duckdb", `duckdb -c "copy (select url, status, \"user\".country from 'in.jsonl' where status >= 500) to 'out' (format json)"`, 0.5},
		{"Benthos", "benthos", "benthos run benthos.yaml", 0.05},
	},
}, {
	name: "count and sum by a field", json: true,
	files: pipeline("in -> perurl -> out", `
  in:     {tap: {file: in.jsonl}}
  perurl: {aggregate: {by: {url: .url}, into: {hits: count, bytes: sum(.bytes)}}}
  out:    {sink: {file: out}}`),
	tools: []tool{
		weirRun,
		{"awk", "awk", `awk -F '"' '{ n[$14]++; s[$14] += substr($19, 2) }
			END { for (u in n) printf "{\"url\":\"%s\",\"hits\":%d,\"bytes\":%.0f}\n", u, n[u], s[u] }' in.jsonl >out`, 1.5},
		{"DuckDB", "duckdb", `duckdb -c "copy (select url, count(*) as hits, sum(bytes)::bigint as bytes from 'in.jsonl' group by url) to 'out' (format json)"`, 2},
	},
}, {
	name: "access log: 5xx by URL", json: true,
	files: pipeline("in -> fields -> failed -> perurl -> out", `
  in:     {tap: {file: in.log}}
  fields: {parse: combined}
  failed: {jq: 'select(.status >= 500)'}
  perurl: {aggregate: {by: {url: .url}, into: {hits: count}}}
  out:    {sink: {file: out}}`),
	tools: []tool{
		weirRun,
		{"awk", "awk", `awk '$9 >= 500 { n[$7]++ } END { for (u in n) printf "{\"url\":\"%s\",\"hits\":%d}\n", u, n[u] }' in.log >out`, 2},
	},
}, {
	name: "filter by the program jq", json: true,
	setup: "split -n l/2 in.jsonl half.",
	tools: []tool{
		{"weir pipe", "weir", `weir pipe "` + jq + `" <in.jsonl >out`, 0},
		{"jq", "jq", jq + " <in.jsonl >out", 0.7},
		{"two jq on the two halves", "jq", jq + " half.aa >out.a & " + jq + " half.ab >out.b; wait; cat out.a out.b >out", 1.1},
		{"parallel --pipe", "parallel", "parallel --will-cite --pipe -q " + jq + " <in.jsonl >out", 1},
	},
}, {
	name: "grep and tr",
	tools: []tool{
		{"weir pipe", "weir", `weir pipe 'grep -v :200,' 'tr a-z A-Z' <in.jsonl >out`, 0},
		{"the shell", "grep", `grep -v :200, <in.jsonl | tr a-z A-Z >out`, 1.5},
	},
}, {
	name: "filter with a process for each role", json: true,
	files: pipeline("in -> short -> out", `
  in:    {tap: {file: in.jsonl}}
  short: {jq: '`+filter+`'}
  out:   {sink: {file: out}}`),
	tools: []tool{{"weir up", "weir", "weir up weir.yaml", 0}, {weirRun.name, "weir", weirRun.command, 3}},
}, {
	name: "JSON to CSV",
	files: pipeline("in -> flat -> out", `
  in:   {tap: {file: in.jsonl}}
  flat: {jq: '{id, url, status, country: .user.country}'}
  out:  {sink: {file: out, csv: true}}`),
	tools: []tool{
		weirRun,
		{"DuckDB", "duckdb", `duckdb -c "copy (select id, url, status, r.user.country from 'in.jsonl' r) to 'out' (format csv)"`, worstRatio},
	},
}, {
	name: "file to file",
	files: pipeline("in -> out", `
  in:  {tap: {file: in.jsonl}}
  out: {sink: {file: out}}`),
	tools: []tool{weirRun, {`cat \| cat, and sync`, "cat", "cat in.jsonl | cat >out; sync out", 3}},
}, {
	name: "JSON to Parquet", needs: "duckdb",
	files: pipeline("in -> out", `
  in:  {tap: {file: in.jsonl}}
  out: {sink: {file: out.parquet}}`),
	after: `duckdb -c "copy (select * replace (ts::timestamp as ts) from 'out.parquet') to 'out' (format json)"`,
	tools: []tool{weirRun, {"DuckDB", "duckdb", `duckdb -c "copy (from 'in.jsonl') to 'out.parquet' (compression zstd)"`, 1.5}},
}, {
	name: "Parquet to JSON", needs: "duckdb",
	files: pipeline("in -> out", `
  in:  {tap: {file: in.parquet}}
  out: {sink: {file: out}}`),
	setup: makeParquet,
	tools: []tool{weirRun, {"DuckDB", "duckdb", `duckdb -c "copy (from 'in.parquet') to 'out' (format json)"`, 1.5}},
}, partitions("jsonl"), partitions("gz"), partitions("parquet"), {
	name: "three fields into SQLite",
	files: pipeline("in -> out", `
  in:  {tap: {file: in.jsonl}}
  out: {sink: {sqlite: {file: out.db, table: hits, columns: {url: json:url, status: json:status, country: json:user.country}}}}`),
	after: `sqlite3 out.db 'select url, status, country from hits' >out`,
	tools: []tool{
		weirRun,
		{"sqlite3", "sqlite3", `sqlite3 out.db 'create temp table raw (doc)' '.mode ascii' '.separator "\037" "\n"' '.import in.jsonl raw' \
			"create table hits as select doc->>'url' as url, doc->>'status' as status, doc->>'$.user.country' as country from raw"`, 2},
	},
}, {
	name: "CSV into Postgres", env: "BENCH_POSTGRES",
	files: pipeline("in -> out", `
  in:  {tap: {file: in.csv, csv: true}}
  out: {sink: {postgres: {url: '${BENCH_POSTGRES}', table: weir_bench, columns: {n: json:n, url: json:url, status: json:status, ms: json:ms}}}}`),
	before: hits,
	after:  `psql -q "$BENCH_POSTGRES" -c '\copy weir_bench (n, url, status, ms) to out' -c 'drop table weir_bench'`,
	tools:  []tool{weirRun, {`psql, \copy`, "psql", `psql -q "$BENCH_POSTGRES" -c '\copy weir_bench (n, url, status, ms) from in.csv csv header'`, 2}},
}, {
	name: "read S3", env: "BENCH_BUCKET",
	files: pipeline("in -> out", `
  in:  {tap: {s3: 's3://${BENCH_BUCKET}/in.jsonl'}}
  out: {sink: stdout}`),
	setup: `s3cat -put in.jsonl "$BENCH_BUCKET" in.jsonl`,
	tools: []tool{weirPrints, {"minio-go", "s3cat", `s3cat "$BENCH_BUCKET" in.jsonl >out`, 1.43}},
}, {
	name: "read Kafka", env: "BENCH_BROKER",
	files: pipeline("in -> out", `
  in:  {tap: {kafka: {brokers: ['${BENCH_BROKER}'], topic: bench, until: end}}}
  out: {sink: stdout}`),
	setup: `kcat -P -b "$BENCH_BROKER" -t bench -l in.jsonl`,
	tools: []tool{
		weirPrints,
		// With its default queue, librdkafka pauses for a second whenever it has fetched 100,000 records ahead.
		{"kcat", "kcat", `kcat -C -q -b "$BENCH_BROKER" -t bench -o beginning -c $N -X queued.min.messages=10000000 -X queued.max.messages.kbytes=2097151 >out`, 1.43},
	},
}, {
	name: "read Postgres by a query", env: "BENCH_POSTGRES", json: true,
	files: pipeline("in -> out", `
  in:  {tap: {postgres: {url: '${BENCH_POSTGRES}', query: 'select * from weir_bench_rows'}}}
  out: {sink: stdout}`),
	setup: rows, after: rowsAsJSON,
	tools: []tool{weirPrints, copyRows},
}, {
	name: "read Postgres by a cursor", env: "BENCH_POSTGRES", json: true,
	files: pipeline("in -> out", `
  in:  {tap: {postgres: {url: '${BENCH_POSTGRES}', table: weir_bench_rows, cursor: [n]}}}
  out: {sink: stdout}`),
	setup: rows, after: rowsAsJSON,
	tools: []tool{weirPrints, copyRows},
}, {
	name: "a followed log through cut",
	files: pipeline("in -> url -> out", `
  in:  {tap: {file: in.log, follow: true}, records: block}
  url: {exec: [cut, -d, ' ', -f, '7']}
  out: {sink: stdout}`),
	tools: []tool{{"weir run", "weir", follow, 0}, {"cut, not following", "cut", "cut -d ' ' -f 7 in.log >out", 0}},
}, {
	name: "a followed log through parse and jq",
	files: pipeline("in -> fields -> url -> out", `
  in:     {tap: {file: in.log, follow: true}}
  fields: {parse: combined}
  url:    {jq: .url, raw: true}
  out:    {sink: stdout}`),
	tools: []tool{{"weir run", "weir", follow, 0}, {"awk, not following", "awk", "awk '{ print $7 }' in.log >out", 0}},
}, {
	name: "one line", json: true,
	files: pipeline("in -> short -> out", `
  in:    {tap: {file: one.jsonl}}
  short: {jq: '{url, status}'}
  out:   {sink: {file: out}}`),
	before: "head -n 1 in.jsonl >one.jsonl",
	tools:  []tool{{"weir run", "weir", weirRun.command, 0.15}, {"jq", "jq", "jq -c '{url, status}' one.jsonl >out", 0}},
}}
