package main

import "slices"

// This file defines the benchmark jobs that DuckDB can do with a single SQL query. A benchmark job is one data
// processing task on which weir and other tools are timed. It is unrelated to the jobs that users submit to a cluster.

// defaultMaxRatio is the highest acceptable ratio of weir's wall time to DuckDB's, for a job that sets no stricter one.
const defaultMaxRatio = 2

// queryJob is a compact description of a benchmark job that compares weir with DuckDB. It consists of a pipeline with
// one tap (source) and one processing step, and of the SQL that produces the same output lines.
type queryJob struct {
	name     string
	setup    string // shell commands that prepare the input; not measured. $N is the number of input lines.
	tap      string // YAML of the tap that reads the input
	parse    string // YAML of a step that parses each line before the processing step; empty for none
	step     string // YAML of the processing step
	sql      string
	maxRatio float64 // highest acceptable ratio of weir's wall time to DuckDB's; 0 means defaultMaxRatio
}

// toJob expands q into a pipeline file, a SQL file and the commands that run them.
func (q queryJob) toJob() benchJob {
	graph := "in -> step -> out"
	roles := "\n  in: {tap: " + q.tap + "}\n  step: " + q.step + "\n  out: {sink: {file: out}}"
	if q.parse != "" {
		graph = "in -> fields -> step -> out"
		roles += "\n  fields: {parse: " + q.parse + "}"
	}
	files := pipelineFiles(graph, roles)
	files["query.sql"] = "copy (" + q.sql + ") to 'out' (format json);"
	// A tool is one competitor. Its fields are its label in the results, the program that it needs, its command, and target,
	// the highest acceptable ratio of weir's wall time to the tool's.
	duckDB := tool{"DuckDB", "duckdb", "duckdb -f query.sql", q.maxRatio}
	if q.maxRatio == 0 {
		duckDB.target = defaultMaxRatio
	}
	// With isJSON, the outputs of the tools are compared as JSON values, not as text.
	return benchJob{name: q.name, isJSON: true, requiredProgram: "duckdb", setup: q.setup, files: files, tools: []tool{weirRunTool, duckDB}}
}

// allJobs returns every job of the benchmark, in the order in which the results list them. queryJobs come first. The
// others are defined in other files, and include comparisons with shell tools, database clients and stream processors.
func allJobs() []benchJob {
	var all []benchJob
	for _, q := range queryJobs {
		all = append(all, q.toJob())
	}
	return slices.Concat(all, generalJobs, userCodeAndDedupeJobs(), fileJobs(), []benchJob{unchangedFilesJob()})
}

const (
	// These taps read generated input: flat log entries of web requests, and orders with nested arrays.
	webRequestsTap = "{file: in.jsonl}"
	ordersTap      = "{file: orders.jsonl}"

	sumPerURLStep = "{aggregate: {by: {url: .url}, into: {hits: count, bytes: sum(.bytes)}}}"
	sumPerURLSQL  = "select url, count(*) as hits, sum(bytes)::bigint as bytes from "

	parquetSetupCommand = `[ -e in.parquet ] || duckdb -c "copy (from 'in.jsonl') to 'in.parquet' (compression zstd)"`
)

var queryJobs = []queryJob{{
	name: "dates, sub and sort", tap: ordersTap, maxRatio: 1,
	step: `{jq: '{id, hour: (.ts | fromdate | strftime("%Y-%m-%d %H")), host: (.email | sub("^.*@"; "")), tags: (.tags | sort)}'}`,
	sql: `select id, strftime(ts::timestamp, '%Y-%m-%d %H') as hour, regexp_replace(email, '^.*@', '') as host, list_sort(tags) as tags
		from 'orders.jsonl'`,
}, {
	name: "strptime and mktime", tap: webRequestsTap,
	step: `{jq: '{id, due: (.ts | strptime("%Y-%m-%dT%H:%M:%SZ") | mktime + 3600 | todate)}'}`,
	sql:  `select id, strftime(ts::timestamp + interval 1 hour, '%Y-%m-%dT%H:%M:%SZ') as due from 'in.jsonl'`,
}, {
	name: "select by test", tap: webRequestsTap,
	step: `{jq: 'select(.url | test("ITEMS/[0-9]*7$"; "i")) | {id, url}'}`,
	sql:  `select id, url from 'in.jsonl' where regexp_matches(url, 'ITEMS/[0-9]*7$', 'i')`,
}, {
	name: "capture and gsub", tap: webRequestsTap,
	step: `{jq: '{id, api: (.url | capture("^/api/(?<version>v[0-9]+)/(?<kind>[a-z]+)")), route: (.url | gsub("[0-9]+"; "N"))}'}`,
	sql: `select id, regexp_extract(url, '^/api/(v[0-9]+)/([a-z]+)', ['version', 'kind']) as api,
		regexp_replace(url, '[0-9]+', 'N', 'g') as route from 'in.jsonl'`,
}, {
	name: "split and interpolate", tap: webRequestsTap,
	step: `{jq: '{item: (.url | split("/") | last | tonumber), who: "\(.user.name)/\(.user.country | ascii_downcase)"}'}`,
	sql:  `select split(url, '/')[-1]::int as item, r.user.name || '/' || lower(r.user.country) as who from 'in.jsonl' r`,
}, {
	name: "sort_by and unique", tap: ordersTap,
	step: `{jq: '{id, skus: (.items | sort_by(.price) | map(.sku)), tags: (.tags | unique)}'}`,
	sql: `select id, [s.sku for s in list_sort([{price: i.price, sku: i.sku} for i in items])] as skus,
		list_sort(list_distinct(tags)) as tags from 'orders.jsonl'`,
}, {
	name: "reduce", tap: ordersTap,
	step: `{jq: '{id, total: (reduce .items[] as $i (0; . + $i.qty * $i.price))}'}`,
	sql:  `select id, list_sum([i.qty * i.price for i in items])::bigint as total from 'orders.jsonl'`,
}, {
	name: "def", tap: webRequestsTap,
	step: `{jq: 'def above(f; $n): if f > $n then "high" else "low" end; {id, size: above(.bytes; 50000), time: above(.ms; 300)}'}`,
	sql:  `select id, if(bytes > 50000, 'high', 'low') as size, if(ms > 300, 'high', 'low') as time from 'in.jsonl'`,
}, {
	name: "a line for each nested item", tap: ordersTap,
	step: `{jq: '.id as $id | .items[] | {id: $id, sku, qty}'}`,
	sql:  `select id, i.sku, i.qty from (select id, unnest(items) as i from 'orders.jsonl')`,
}, {
	name: "select by an array", tap: ordersTap,
	step: `{jq: 'select((.tags | index("gift")) and any(.items[]; .qty > 5)) | {id, email}'}`,
	sql:  `select id, email from 'orders.jsonl' where list_contains(tags, 'gift') and list_max([i.qty for i in items]) > 5`,
}, {
	name: "del and update", tap: webRequestsTap,
	step: `{jq: 'del(.ts, .user) | .bytes += 40 | .method |= ascii_downcase'}`,
	sql:  `select id, lower(method) as method, url, status, bytes + 40 as bytes, ms from 'in.jsonl'`,
}, {
	name: "three of 64 members", tap: "{file: wide.jsonl}",
	step: `{jq: 'select(.c40 < 5000) | {c1, c58}'}`,
	sql:  `select c1, c58 from 'wide.jsonl' where c40 < 5000`,
}, {
	name: "2,000 small files", tap: "{glob: 'small/*'}", step: sumPerURLStep,
	setup: `[ -e small ] || { mkdir small; split -a 3 -l $(((N + 1999) / 2000)) in.jsonl small/; }`,
	sql:   sumPerURLSQL + "read_json('small/*') group by url",
}, {
	name: "gzip: count and sum", tap: "{file: in.jsonl.gz}", step: sumPerURLStep,
	setup: "[ -e in.jsonl.gz ] || gzip -k in.jsonl",
	sql:   sumPerURLSQL + "'in.jsonl.gz' group by url",
}, {
	name: "CSV: count and sum", tap: "{file: in.csv, csv: true}", maxRatio: 1.2,
	step: "{aggregate: {by: {url: .url}, into: {hits: count, total: sum(.n | tonumber)}}}",
	sql:  "select url, count(*) as hits, sum(n)::bigint as total from 'in.csv' group by url",
}, {
	name: "CSV: two of 64 columns", tap: "{file: wide.csv, csv: true}", maxRatio: 0.75,
	step: "{aggregate: {by: {c1: .c1}, into: {hits: count, total: sum(.c40 | tonumber)}}}",
	sql:  "select c1, count(*) as hits, sum(c40)::bigint as total from 'wide.csv' group by c1",
}, {
	name: "Parquet: two of 64 columns", tap: "{file: wide.parquet}",
	setup: `[ -e wide.parquet ] || duckdb -c "copy (from 'wide.csv') to 'wide.parquet' (compression zstd)"`,
	step:  "{aggregate: {by: {c1: .c1}, into: {hits: count, total: sum(.c40)}}}",
	sql:   "select c1, count(*) as hits, sum(c40)::bigint as total from 'wide.parquet' group by c1",
}, {
	name: "Parquet: count and sum", tap: "{file: in.parquet}", step: sumPerURLStep,
	setup: parquetSetupCommand,
	sql:   sumPerURLSQL + "'in.parquet' group by url",
}, {
	name: "regex, then count and sum", tap: "{file: in.log}", maxRatio: 1,
	parse: `{regex: '^(?P<ip>\S+) \S+ \S+ \[[^\]]+\] "\S+ (?P<url>\S+) [^"]*" (?P<status>\d+) (?P<bytes>\d+)', numbers: [bytes]}`,
	step:  sumPerURLStep,
	sql: `select m.url, count(*) as hits, sum(m.bytes::int)::bigint as bytes from (
		select regexp_extract(line, '^(\S+) \S+ \S+ \[[^\]]+\] "\S+ (\S+) [^"]*" (\d+) (\d+)', ['ip', 'url', 'status', 'bytes']) as m
		from read_csv('in.log', columns = {line: 'text'}, delim = '\t', quote = '', auto_detect = false)) group by all`,
}, {
	name: "many groups", tap: webRequestsTap, maxRatio: 1, // 450,000 groups in 600,000 lines
	step: "{aggregate: {by: {who: .user.name, country: .user.country}, into: {hits: count, bytes: sum(.bytes)}}}",
	sql:  "select r.user.name as who, r.user.country, count(*) as hits, sum(bytes)::bigint as bytes from 'in.jsonl' r group by all",
}, {
	name: "count distinct", tap: webRequestsTap,
	step: "{aggregate: {by: {url: .url}, into: {users: distinct(.user.id)}}}",
	sql:  "select url, count(distinct r.user.id) as users from 'in.jsonl' r group by url",
}}
