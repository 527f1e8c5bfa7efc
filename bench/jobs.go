package main

import "context"

// benchJob is one task of the benchmark, together with the tools that are compared on it. All its commands are shell
// commands. They run in the directory of the input files, with the number of input lines in $N, and must leave their
// result in the file "out".
type benchJob struct {
	name            string
	requiredEnv     string            // an environment variable without which the job is skipped; empty for none
	requiredProgram string            // a program without which the job is skipped, such as one that setup or afterRun calls
	files           map[string]string // files that the commands read, by name
	setup           string            // runs once; not measured
	beforeRun       string            // runs before each run of a tool; not measured
	afterRun        string            // runs after each run of a tool, for example to convert its result to "out"; not measured
	isJSON          bool              // the result is JSON lines, and is compared by value
	tools           []tool            // the first one is weir

	// excludeFromMean leaves the job out of the final summary. That is the geometric mean of weir's wall time relative to
	// DuckDB's, over the jobs that compare the two.
	excludeFromMean bool

	// startInput names an input of one line. If it is set, each command first runs with that name in $INPUT, and the cost of
	// that run is subtracted.
	startInput string

	// startServer starts a server that the job needs. It is nil for most jobs.
	startServer func(ctx context.Context, dir string) (stop func(), err error)
}

// tool is one command that performs a job.
type tool struct {
	name, program, command string // name labels the table row, and program must be on PATH
	// target is the limit that weir's wall time should stay within, or 0 for none. The jobs below give it as the last value
	// of each tool. On a job's first tool, which is weir, it is in seconds. On any other tool it is a ratio: 0.5 means that
	// weir may take at most half as long as that tool.
	target float64
}

// weirRunTool runs the job's weir.yaml in one process, with a data directory as the manual recommends. The directory is
// removed before each run, along with the result. The tool has no target for its wall time.
var weirRunTool = tool{"weir run", "weir", "weir run weir.yaml --data-dir out.state", 0}

// pipelineFiles returns a value for benchJob.files that holds a weir.yaml with the given graph and roles.
func pipelineFiles(graph, roles string) map[string]string {
	return map[string]string{"weir.yaml": "pipeline: bench\ngraph: " + graph + "\nroles:" + roles + "\n"}
}

// partitionedOutputJob returns a job that compares writing a separate file for each URL in the input with writing a
// single file. The input has a thousand distinct URLs. ext is the file extension, which selects the format.
func partitionedOutputJob(ext string) benchJob {
	j := benchJob{
		name: "1,000 partitions of ." + ext,
		files: pipelineFiles("in -> out", `
  in:  {tap: {file: in.jsonl}}
  out: {sink: {file: 'parts/${name}.`+ext+`'}}`),
		beforeRun: "rm -rf parts; mkdir -p parts/one; sync",
		afterRun:  "gzip -dcf parts/*/* >out",
		tools: []tool{
			{"weir run", "weir", "weir run weir.yaml --set 'name={json:url}/{n}'", 0},
			{"weir into one file", "weir", "weir run weir.yaml --set name=one/all", 2},
		},
	}
	if ext == "parquet" {
		j.requiredProgram = "duckdb"
		j.afterRun = `duckdb -c "copy (from 'parts/*/*.parquet') to 'out' (format json)"`
	}
	return j
}

const (
	jqFilter  = `select(.status >= 500) | {url, status, country: .user.country}`
	jqCommand = `jq -c '` + jqFilter + `'`

	benthosFilterConfig = `
input: {file: {paths: [in.jsonl], scanner: {lines: {}}}}
pipeline:
  processors:
    - mapping: 'root = if this.status >= 500 { {"url": this.url, "status": this.status, "country": this.user.country} } else { deleted() }'` + benthosConfigFooter

	// followCommand runs a pipeline that never ends by itself, and stops it after $N lines of output.
	followCommand = `mkfifo out.fifo; weir run weir.yaml >out.fifo & head -n $N out.fifo >out; kill $!; wait`

	// createSinkTable creates the table that the CSV is loaded into. weir's Postgres sink fills in the primary key (id, line)
	// and uses it to drop duplicates. psql's \copy supplies neither column, so both have defaults, and the two tools can
	// load the same table.
	createSinkTable = `psql -q "$BENCH_POSTGRES" -c 'drop table if exists weir_bench' -c "create table weir_bench (
		id text default '0123456789abcdef0123456789abcdef', line bigserial, n bigint, url text, status int, ms numeric, primary key (id, line))" -c checkpoint`

	// createSourceTable creates and fills the table that a Postgres tap reads.
	createSourceTable = `psql -q "$BENCH_POSTGRES" -c 'drop table if exists weir_bench_rows' \
		-c 'create table weir_bench_rows (n bigint primary key, url text, status int, ms numeric)' \
		-c '\copy weir_bench_rows from in.csv csv header' -c 'vacuum analyze weir_bench_rows' -c checkpoint`

	// convertRowsToJSON converts the tab-separated output of psqlCopyOut, so that it can be compared with weir's result.
	convertRowsToJSON = `[ ! -e out.tsv ] || awk '{ printf "{\"n\":%s,\"url\":\"%s\",\"status\":%s,\"ms\":%s}\n", $1, $2, $3, $4 }' out.tsv >out`
)

var (
	weirStdoutTool = tool{"weir run", "weir", "weir run weir.yaml >out", 0}
	psqlCopyOut    = tool{`psql, \copy`, "psql", `psql -q "$BENCH_POSTGRES" -c '\copy weir_bench_rows to out.tsv'`, 2}
)

// generalJobs compare weir with shell tools, database clients and other stream processors.
var generalJobs = []benchJob{{
	name: "filter and reshape", isJSON: true,
	files: map[string]string{"benthos.yaml": benthosFilterConfig, "weir.yaml": pipelineFiles("in -> short -> out", `
  in:    {tap: {file: in.jsonl}}
  short: {jq: '`+jqFilter+`'}
  out:   {sink: {file: out}}`)["weir.yaml"]},
	tools: []tool{
		weirRunTool,
		{"jq", "jq", jqCommand + " in.jsonl >out", 0.15},
		{"DuckDB", "duckdb", `duckdb -c "copy (select url, status, \"user\".country from 'in.jsonl' where status >= 500) to 'out' (format json)"`, 0.5},
		{"Benthos", "benthos", "benthos run benthos.yaml", 0.05},
	},
}, {
	name: "count and sum by a field", isJSON: true,
	files: pipelineFiles("in -> perurl -> out", `
  in:     {tap: {file: in.jsonl}}
  perurl: {aggregate: {by: {url: .url}, into: {hits: count, bytes: sum(.bytes)}}}
  out:    {sink: {file: out}}`),
	tools: []tool{
		weirRunTool,
		{"awk", "awk", `awk -F '"' '{ n[$14]++; s[$14] += substr($19, 2) }
			END { for (u in n) printf "{\"url\":\"%s\",\"hits\":%d,\"bytes\":%.0f}\n", u, n[u], s[u] }' in.jsonl >out`, 1.5},
		{"DuckDB", "duckdb", `duckdb -c "copy (select url, count(*) as hits, sum(bytes)::bigint as bytes from 'in.jsonl' group by url) to 'out' (format json)"`, 2},
	},
}, {
	name: "access log: 5xx by URL", isJSON: true,
	files: pipelineFiles("in -> fields -> failed -> perurl -> out", `
  in:     {tap: {file: in.log}}
  fields: {parse: combined}
  failed: {jq: 'select(.status >= 500)'}
  perurl: {aggregate: {by: {url: .url}, into: {hits: count}}}
  out:    {sink: {file: out}}`),
	tools: []tool{
		weirRunTool,
		{"awk", "awk", `awk '$9 >= 500 { n[$7]++ } END { for (u in n) printf "{\"url\":\"%s\",\"hits\":%d}\n", u, n[u] }' in.log >out`, 2},
	},
}, {
	name: "filter by the program jq", isJSON: true,
	setup: "split -n l/2 in.jsonl half.",
	tools: []tool{
		{"weir pipe", "weir", `weir pipe "` + jqCommand + `" <in.jsonl >out`, 0},
		{"jq", "jq", jqCommand + " <in.jsonl >out", 0.7},
		{"two jq on the two halves", "jq", jqCommand + " half.aa >out.a & " + jqCommand + " half.ab >out.b; wait; cat out.a out.b >out", 1.1},
		{"parallel --pipe", "parallel", "parallel --will-cite --pipe -q " + jqCommand + " <in.jsonl >out", 1},
	},
}, {
	name:  "a command for each of 2,000 lines",
	setup: "seq 2000 >arguments",
	tools: []tool{
		{"weir pipe --arg", "weir", "weir pipe --arg '/bin/echo {}' <arguments >out", 0},
		{"parallel", "parallel", "parallel --will-cite -k /bin/echo {} <arguments >out", 0.5},
	},
}, {
	name: "grep and tr",
	tools: []tool{
		{"weir pipe", "weir", `weir pipe 'grep -v :200,' 'tr a-z A-Z' <in.jsonl >out`, 0},
		{"the shell", "grep", `grep -v :200, <in.jsonl | tr a-z A-Z >out`, 1.5},
	},
}, {
	name: "filter with a process for each role", isJSON: true,
	files: pipelineFiles("in -> short -> out", `
  in:    {tap: {file: in.jsonl}}
  short: {jq: '`+jqFilter+`'}
  out:   {sink: {file: out}}`),
	tools: []tool{{"weir up", "weir", "weir up weir.yaml --data-dir out.state", 0}, {weirRunTool.name, "weir", weirRunTool.command, 3}},
}, {
	name: "JSON to CSV",
	files: pipelineFiles("in -> flat -> out", `
  in:   {tap: {file: in.jsonl}}
  flat: {jq: '{id, url, status, country: .user.country}'}
  out:  {sink: {file: out, csv: true}}`),
	tools: []tool{
		weirRunTool,
		{"DuckDB", "duckdb", `duckdb -c "copy (select id, url, status, r.user.country from 'in.jsonl' r) to 'out' (format csv)"`, defaultMaxRatio},
	},
}, {
	name: "file to file",
	files: pipelineFiles("in -> out", `
  in:  {tap: {file: in.jsonl}}
  out: {sink: {file: out}}`),
	tools: []tool{weirRunTool, {`cat \| cat, and sync`, "cat", "cat in.jsonl | cat >out; sync out", 3}},
}, {
	name: "JSON to Parquet", requiredProgram: "duckdb",
	files: pipelineFiles("in -> out", `
  in:  {tap: {file: in.jsonl}}
  out: {sink: {file: out.parquet}}`),
	afterRun: `duckdb -c "copy (select * replace (ts::timestamp as ts) from 'out.parquet') to 'out' (format json)"`,
	tools:    []tool{weirRunTool, {"DuckDB", "duckdb", `duckdb -c "copy (from 'in.jsonl') to 'out.parquet' (compression zstd)"`, 1.5}},
}, {
	name: "Parquet to JSON", requiredProgram: "duckdb",
	files: pipelineFiles("in -> out", `
  in:  {tap: {file: in.parquet}}
  out: {sink: {file: out}}`),
	setup: parquetSetupCommand,
	tools: []tool{weirRunTool, {"DuckDB", "duckdb", `duckdb -c "copy (from 'in.parquet') to 'out' (format json)"`, 1.5}},
}, partitionedOutputJob("jsonl"), partitionedOutputJob("gz"), partitionedOutputJob("parquet"), {
	name: "three fields into SQLite",
	files: pipelineFiles("in -> out", `
  in:  {tap: {file: in.jsonl}}
  out: {sink: {sqlite: {file: out.db, table: hits, columns: {url: json:url, status: json:status, country: json:user.country}}}}`),
	afterRun: `sqlite3 out.db 'select url, status, country from hits' >out`,
	tools: []tool{
		weirRunTool,
		{"sqlite3", "sqlite3", `sqlite3 out.db 'create temp table raw (doc)' '.mode ascii' '.separator "\037" "\n"' '.import in.jsonl raw' \
			"create table hits as select doc->>'url' as url, doc->>'status' as status, doc->>'$.user.country' as country from raw"`, 2},
	},
}, {
	name: "CSV into Postgres", requiredEnv: "BENCH_POSTGRES",
	files: pipelineFiles("in -> out", `
  in:  {tap: {file: in.csv, csv: true}}
  out: {sink: {postgres: {url: '${BENCH_POSTGRES}', table: weir_bench, columns: {n: json:n, url: json:url, status: json:status, ms: json:ms}}}}`),
	beforeRun: createSinkTable,
	afterRun:  `psql -q "$BENCH_POSTGRES" -c '\copy weir_bench (n, url, status, ms) to out' -c 'drop table weir_bench'`,
	tools:     []tool{weirRunTool, {`psql, \copy`, "psql", `psql -q "$BENCH_POSTGRES" -c '\copy weir_bench (n, url, status, ms) from in.csv csv header'`, 2}},
}, {
	name: "read S3", requiredEnv: "BENCH_BUCKET",
	files: pipelineFiles("in -> out", `
  in:  {tap: {s3: 's3://${BENCH_BUCKET}/in.jsonl'}}
  out: {sink: stdout}`),
	setup: `s3cat -put in.jsonl "$BENCH_BUCKET" in.jsonl`,
	tools: []tool{weirStdoutTool, {"minio-go", "s3cat", `s3cat "$BENCH_BUCKET" in.jsonl >out`, 1.43}},
}, {
	name: "read Kafka", requiredEnv: "BENCH_BROKER",
	files: pipelineFiles("in -> out", `
  in:  {tap: {kafka: {brokers: ['${BENCH_BROKER}'], topic: bench, until: end}}}
  out: {sink: stdout}`),
	setup: `kcat -P -b "$BENCH_BROKER" -t bench -l in.jsonl`,
	tools: []tool{
		weirStdoutTool,
		// With its default queue size, librdkafka pauses for a second whenever it has prefetched 100,000 records.
		{"kcat", "kcat", `kcat -C -q -b "$BENCH_BROKER" -t bench -o beginning -c $N -X queued.min.messages=10000000 -X queued.max.messages.kbytes=2097151 >out`, 1.43},
	},
}, {
	name: "read Postgres by a query", requiredEnv: "BENCH_POSTGRES", isJSON: true,
	files: pipelineFiles("in -> out", `
  in:  {tap: {postgres: {url: '${BENCH_POSTGRES}', query: 'select * from weir_bench_rows'}}}
  out: {sink: stdout}`),
	setup: createSourceTable, afterRun: convertRowsToJSON,
	tools: []tool{weirStdoutTool, psqlCopyOut},
}, {
	name: "read Postgres by a cursor", requiredEnv: "BENCH_POSTGRES", isJSON: true,
	files: pipelineFiles("in -> out", `
  in:  {tap: {postgres: {url: '${BENCH_POSTGRES}', table: weir_bench_rows, cursor: [n]}}}
  out: {sink: stdout}`),
	setup: createSourceTable, afterRun: convertRowsToJSON,
	tools: []tool{weirStdoutTool, psqlCopyOut},
}, {
	name: "a followed log through cut",
	files: pipelineFiles("in -> url -> out", `
  in:  {tap: {file: in.log, follow: true}, records: block}
  url: {exec: [cut, -d, ' ', -f, '7']}
  out: {sink: stdout}`),
	tools: []tool{{"weir run", "weir", followCommand, 0}, {"cut, not following", "cut", "cut -d ' ' -f 7 in.log >out", 0}},
}, {
	name: "a followed log through parse and jq",
	files: pipelineFiles("in -> fields -> url -> out", `
  in:     {tap: {file: in.log, follow: true}}
  fields: {parse: combined}
  url:    {jq: .url, raw: true}
  out:    {sink: stdout}`),
	tools: []tool{{"weir run", "weir", followCommand, 0}, {"awk, not following", "awk", "awk '{ print $7 }' in.log >out", 0}},
}, {
	name: "one line", isJSON: true,
	files: pipelineFiles("in -> short -> out", `
  in:    {tap: {file: one.jsonl}}
  short: {jq: '{url, status}'}
  out:   {sink: {file: out}}`),
	beforeRun: "head -n 1 in.jsonl >one.jsonl",
	tools:     []tool{{"weir run", "weir", weirRunTool.command, 0.15}, {"jq", "jq", "jq -c '{url, status}' one.jsonl >out", 0}},
}}
