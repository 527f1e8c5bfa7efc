package main

import "maps"

// These jobs run a user's program or endpoint. Each is compared with the same work in a plain loop.

const (
	// makeDocuments takes a fifth of the lines for programs, and a tenth for endpoints.
	makeDocuments = `head -n $(((N + 4) / 5)) in.jsonl >docs.jsonl; head -n $(((N + 9) / 10)) in.jsonl >calls.jsonl`

	lineWorker = `import json, sys
for line in sys.stdin:
    doc = json.loads(line)
    print(json.dumps({"id": doc["id"], "slow": doc["ms"] > 500}), flush=True)
`
	batchWorker = `import json, sys
for count in sys.stdin:
    docs = [json.loads(next(sys.stdin)) for _ in range(int(count))]
    print("\n".join(json.dumps({"id": doc["id"], "slow": doc["ms"] > 500}) for doc in docs), flush=True)
`
	frameWorker = `import json, sys
for line in sys.stdin:
    frame = json.loads(line)
    doc = json.loads(frame["body"])
    answer = json.dumps({"id": doc["id"], "slow": doc["ms"] > 500})
    print(json.dumps({"id": frame["id"], "body": answer, "done": True}), flush=True)
`

	// The program alone gets its input in the form that weir would give it.
	makeFrames  = `awk '{ gsub(/"/, "\\\""); printf "{\"id\":%d,\"attempt\":1,\"body\":\"%s\"}\n", NR, $0 }' docs.jsonl >docs.frames`
	makeBatches = `awk '{ l[++n] = $0 } n == 256 { f() } END { if (n) f() }
		function f(i) { print n; for (i = 1; i <= n; i++) print l[i]; n = 0 }' docs.jsonl >docs.batches`

	// These make of what a program alone has printed what weir writes.
	takeAnswers  = `[ ! -e out.alone ] || mv out.alone out`
	takeBodies   = `[ ! -e out.alone ] || jq -r .body out.alone >out`
	mergeAnswers = `[ ! -e out.alone ] || paste docs.jsonl out.alone | sed 's/}\t{/,/' >out`

	benthosEnds = `
output: {file: {path: out, codec: lines}}
http: {enabled: false}
logger: {level: error}
`
	benthosWorker = `{subprocess: {name: python3, args: [worker.py]}}`
	benthosMerges = `{branch: {processors: [` + benthosWorker + `], result_map: 'root = root.assign(this)'}}`
)

// program is a job of a Python worker.
type program struct {
	name    string
	worker  string
	keys    string // of its role
	edges   string
	order   string // of the sink
	input   string // of the program alone; "": the documents
	setup   string
	after   string
	benthos string // its processor; "": it has none for this
	tool    tool   // the zero value: weir run
	target  float64
}

func (p program) job() job {
	files := pipeline("in -> work -> out", `
  in:   {tap: {file: docs.jsonl}}
  work: {exec: [python3, worker.py], `+p.keys+`}
  out:  {sink: {file: out}`+p.order+`}`+p.edges)
	files["worker.py"] = p.worker
	if p.input == "" {
		p.input = "docs.jsonl"
	}
	if p.tool == (tool{}) {
		p.tool = weirRun
	}
	tools := []tool{p.tool, {"the program alone", "python3", "cat " + p.input + " | python3 worker.py | cat >out.alone", p.target}}
	if p.benthos != "" {
		tools = append(tools, benthosTool)
		maps.Copy(files, benthosFile("docs.jsonl", "-1", p.benthos))
	}
	return job{name: p.name, json: true, needs: "python3", files: files, setup: makeDocuments + "\n" + p.setup, after: p.after, tools: tools}
}

var benthosTool = tool{"Benthos", "benthos", "benthos run benthos.yaml", 1}

func benthosFile(input, threads, processor string) map[string]string {
	return map[string]string{"benthos.yaml": "input: {file: {paths: [" + input + "], scanner: {lines: {}}}}\n" +
		"pipeline: {threads: " + threads + ", processors: [" + processor + "]}" + benthosEnds}
}

var programs = []program{{
	name: "program: mode line", worker: lineWorker, keys: "mode: line", after: takeAnswers, benthos: benthosWorker, target: 0.8,
}, {
	name: "program: output merge", worker: lineWorker, keys: "mode: line, output: merge", after: mergeAnswers, benthos: benthosMerges, target: 1,
}, {
	name: "program: output merge on two nodes", worker: lineWorker, keys: "mode: line, output: merge, nodes: 2", after: mergeAnswers,
	tool: tool{"weir up", "weir", "weir up weir.yaml", 0}, benthos: benthosMerges, target: 2,
}, {
	name: "program: requires", worker: lineWorker, keys: "mode: line, requires: [id, ms]", after: takeAnswers, benthos: benthosWorker, target: 2,
}, {
	name: "program: a key", worker: lineWorker, keys: "mode: line, output: merge", after: mergeAnswers, benthos: benthosMerges, target: 2,
	edges: "\nedges: {in -> work: {by: key, key: 'json:user.id'}}",
}, {
	name: "program: an order", worker: lineWorker, keys: "mode: line, output: merge", after: mergeAnswers, benthos: benthosMerges, target: 2,
	order: ", order: source",
}, {
	name: "program: mode frame", worker: frameWorker, keys: "mode: frame", input: "docs.frames", setup: makeFrames, after: takeBodies, target: 2,
}, {
	name: "program: mode frame, output merge", worker: frameWorker, keys: "mode: frame, output: merge", input: "docs.frames", setup: makeFrames,
	after: `[ ! -e out.alone ] || { jq -r .body out.alone >out.bodies; mv out.bodies out.alone; }; ` + mergeAnswers, target: 2,
}, {
	name: "program: batch", worker: batchWorker, keys: "mode: line, output: merge, batch: {lines: 256}", input: "docs.batches", setup: makeBatches,
	after: mergeAnswers, target: 2,
}}

// calls is a job of endpoints, whose answers go into the documents. Benthos has as many threads as the loop has goroutines.
func calls(name, graph, roles string, target float64, paths ...string) job {
	files := pipeline(graph, "\n  in: {tap: {file: calls.jsonl}}\n  out: {sink: {file: out}}"+roles)
	loop, branches := "loop", ""
	for _, path := range paths {
		loop += ` "$ENDPOINTS/` + path + `"`
		branches += `{branch: {processors: [{http: {url: '${ENDPOINTS}/` + path + `', verb: POST}}], result_map: 'root = root.assign(this)'}}, `
	}
	maps.Copy(files, benthosFile("calls.jsonl", "50", branches))
	return job{
		name: name, json: true, needs: "nginx", serve: startNginx, files: files, setup: makeDocuments,
		tools: []tool{weirRun, {"a loop in Go", "loop", loop + " <calls.jsonl >out", target}, benthosTool},
	}
}

// distinct is dedupe over five times the lines of the other jobs. keys is an expression of the shell.
func distinct(name, keys string) job {
	return job{
		name: name, json: true, needs: "duckdb", special: true,
		files: pipeline("in -> first -> out", `
  in:    {tap: {file: events.jsonl}}
  first: {dedupe: {key: .id}}
  out:   {sink: {file: out}}`),
		// Lines with one key are equal, since DuckDB keeps any of them.
		setup: `awk -v lines=$((5 * N)) -v keys=$((` + keys + `)) 'BEGIN { srand(1); for (i = 0; i < lines; i++) {
			k = i < keys ? i * 7919 % keys : int(rand() * keys); printf "{\"id\":\"order-%d\",\"amount\":%d,\"shop\":\"shop-%d\"}\n", k, k % 977, k % 50 } }' >events.jsonl`,
		tools: []tool{weirRun, {"DuckDB", "duckdb", `duckdb -c "copy (select distinct on (id) * from 'events.jsonl') to 'out' (format json)"`, 1.5}},
	}
}

// ownJobs returns the jobs of this file.
func ownJobs() (all []job) {
	for _, p := range programs {
		all = append(all, p.job())
	}
	const score = "\n  score: {http: '${ENDPOINTS}/score', output: merge}"
	return append(all,
		calls("endpoint: output merge", "in -> score -> out", score, 1.15, "score"),
		calls("endpoint: two and a merge", "in -> score, place -> both -> out", score+`
  place: {http: '${ENDPOINTS}/place', output: merge}
  both: {merge: object}`, 1.3, "score", "place"),
		distinct("dedupe: many keys", "4 * N / 3 + 1"),
		distinct("dedupe: few keys", "N / 6 + 1"),
	)
}
