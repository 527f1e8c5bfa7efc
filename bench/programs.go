package main

import "maps"

// This file defines the benchmarks in which weir calls a user's program or HTTP endpoint, and those of the dedupe step.
// Each is a benchJob, or "job" for short, which is unrelated to the jobs that users submit to weir. It is one task that
// several competing tools perform, so that their wall times can be compared. Where user code is called, one of the tools
// is a baseline that does the same work in a plain loop, which shows weir's overhead.

const (
	// createDocumentsCmd is a shell command that copies a fifth of the input for the program jobs, and a tenth for the
	// endpoint jobs. The shell variable N is the number of lines in the input.
	createDocumentsCmd = `head -n $(((N + 4) / 5)) in.jsonl >docs.jsonl; head -n $(((N + 9) / 10)) in.jsonl >calls.jsonl`

	// These Python programs do the same work in each of weir's three protocols. lineWorker reads one line per document.
	// batchWorker reads a count followed by that many lines. frameWorker reads "frames", which are JSON envelopes around
	// the documents.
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

	// These two commands prepare the baseline's input in the format in which weir would send it.
	createFramedInputCmd  = `awk '{ gsub(/"/, "\\\""); printf "{\"id\":%d,\"attempt\":1,\"body\":\"%s\"}\n", NR, $0 }' docs.jsonl >docs.frames`
	createBatchedInputCmd = `awk '{ l[++n] = $0 } n == 256 { f() } END { if (n) f() }
		function f(i) { print n; for (i = 1; i <= n; i++) print l[i]; n = 0 }' docs.jsonl >docs.batches`

	// The benchmark compares the results of the tools, which it expects in the file "out". The baseline runs the Python
	// program without weir, and writes its raw output to "out.alone". Each command below converts that file into the "out"
	// that weir would write: by renaming it, by unwrapping the frames, or by merging each output into its input document.
	// After a run of another tool there is no "out.alone", and the commands do nothing.
	renameBaselineCmd = `[ ! -e out.alone ] || mv out.alone out`
	extractBodiesCmd  = `[ ! -e out.alone ] || jq -r .body out.alone >out`
	mergeBaselineCmd  = `[ ! -e out.alone ] || paste docs.jsonl out.alone | sed 's/}\t{/,/' >out`

	// Benthos is a stream processor that weir is compared with. These are fragments of its configuration.
	benthosConfigFooter = `
output: {file: {path: out, codec: lines}}
http: {enabled: false}
logger: {level: error}
`
	benthosSubprocess        = `{subprocess: {name: python3, args: [worker.py]}}`
	benthosMergingSubprocess = `{branch: {processors: [` + benthosSubprocess + `], result_map: 'root = root.assign(this)'}}`
)

// programJob is a compact description of a job that passes every document through a Python program. The baseline is
// the same program in a plain shell pipe.
type programJob struct {
	name             string
	workerSource     string  // Python source of the program
	roleOptions      string  // YAML options of the role that runs the program
	edges            string  // YAML edges section of the pipeline file, if any
	sinkOptions      string  // further YAML options of the sink, with a leading comma
	baselineInput    string  // the file that the baseline reads; empty means docs.jsonl
	setup            string  // shell commands that prepare the input, after createDocumentsCmd; not measured
	afterRun         string  // shell command that follows each run of a tool; not measured
	benthosProcessor string  // the equivalent Benthos processor; empty if there is none
	weirTool         tool    // how weir is started; the zero value means weirRunTool, which is "weir run"
	maxRatio         float64 // highest acceptable ratio of weir's wall time to the baseline's
}

// toJob expands p into the files and commands of a job.
func (p programJob) toJob() benchJob {
	files := pipelineFiles("in -> work -> out", `
  in:   {tap: {file: docs.jsonl}}
  work: {exec: [python3, worker.py], `+p.roleOptions+`}
  out:  {sink: {file: out}`+p.sinkOptions+`}`+p.edges)
	files["worker.py"] = p.workerSource
	if p.baselineInput == "" {
		p.baselineInput = "docs.jsonl"
	}
	if p.weirTool == (tool{}) {
		p.weirTool = weirRunTool
	}
	// A tool is one competitor. Its fields are its label in the result table, the program that it needs, its command, and
	// the highest acceptable ratio of weir's wall time to its own (0 for no limit).
	tools := []tool{p.weirTool, {"the program alone", "python3", "cat " + p.baselineInput + " | python3 worker.py | cat >out.alone", p.maxRatio}}
	if p.benthosProcessor != "" {
		tools = append(tools, benthosTool)
		maps.Copy(files, benthosConfigFiles("docs.jsonl", "-1", p.benthosProcessor))
	}
	return benchJob{name: p.name, isJSON: true, requiredProgram: "python3", files: files,
		setup: createDocumentsCmd + "\n" + p.setup, afterRun: p.afterRun, tools: tools}
}

// benthosTool runs Benthos. Its ratio of 1 means that weir must be at least as fast.
var benthosTool = tool{"Benthos", "benthos", "benthos run benthos.yaml", 1}

// benthosConfigFiles returns a Benthos configuration that passes input through processor. threads "-1" means one per CPU.
func benthosConfigFiles(input, threads, processor string) map[string]string {
	return map[string]string{"benthos.yaml": "input: {file: {paths: [" + input + "], scanner: {lines: {}}}}\n" +
		"pipeline: {threads: " + threads + ", processors: [" + processor + "]}" + benthosConfigFooter}
}

var programJobs = []programJob{{
	name: "program: mode line", workerSource: lineWorker, roleOptions: "mode: line", afterRun: renameBaselineCmd,
	benthosProcessor: benthosSubprocess, maxRatio: 0.8,
}, {
	name: "program: output merge", workerSource: lineWorker, roleOptions: "mode: line, output: merge", afterRun: mergeBaselineCmd,
	benthosProcessor: benthosMergingSubprocess, maxRatio: 2.5,
}, {
	name: "program: output merge on two nodes", workerSource: lineWorker, roleOptions: "mode: line, output: merge, nodes: 2",
	afterRun: mergeBaselineCmd,
	weirTool: tool{"weir up", "weir", "weir up weir.yaml --data-dir out.state", 0}, benthosProcessor: benthosMergingSubprocess, maxRatio: 2.5,
}, {
	name: "program: requires", workerSource: lineWorker, roleOptions: "mode: line, requires: [id, ms]", afterRun: renameBaselineCmd,
	benthosProcessor: benthosSubprocess, maxRatio: 2,
}, {
	name: "program: a key", workerSource: lineWorker, roleOptions: "mode: line, output: merge", afterRun: mergeBaselineCmd,
	benthosProcessor: benthosMergingSubprocess, maxRatio: 2.5,
	edges: "\nedges: {in -> work: {by: key, key: 'json:user.id'}}",
}, {
	name: "program: an order", workerSource: lineWorker, roleOptions: "mode: line, output: merge", afterRun: mergeBaselineCmd,
	benthosProcessor: benthosMergingSubprocess, maxRatio: 2.5,
	sinkOptions: ", order: source",
}, {
	name: "program: mode frame", workerSource: frameWorker, roleOptions: "mode: frame", baselineInput: "docs.frames",
	setup: createFramedInputCmd, afterRun: extractBodiesCmd, maxRatio: 2,
}, {
	name: "program: mode frame, output merge", workerSource: frameWorker, roleOptions: "mode: frame, output: merge",
	baselineInput: "docs.frames", setup: createFramedInputCmd,
	afterRun: `[ ! -e out.alone ] || { jq -r .body out.alone >out.bodies; mv out.bodies out.alone; }; ` + mergeBaselineCmd, maxRatio: 2,
}, {
	name: "program: batch", workerSource: batchWorker, roleOptions: "mode: line, output: merge, batch: {lines: 256}",
	baselineInput: "docs.batches", setup: createBatchedInputCmd,
	afterRun: mergeBaselineCmd, maxRatio: 2,
}}

// endpointJob returns a job that posts each document to the given HTTP paths, and merges the responses into it. graph
// and roles are the YAML for weir's pipeline file, in which the roles "in" and "out" are predefined. The paths are on a
// local nginx, whose base URL is $ENDPOINTS. The baseline is the Go program in bench/loop. Benthos gets as many threads
// as that program has goroutines.
func endpointJob(name, graph, roles string, maxRatio float64, paths ...string) benchJob {
	files := pipelineFiles(graph, "\n  in: {tap: {file: calls.jsonl}}\n  out: {sink: {file: out}}"+roles)
	loopCmd, benthosBranches := "loop", ""
	for _, path := range paths {
		loopCmd += ` "$ENDPOINTS/` + path + `"`
		benthosBranches += `{branch: {processors: [{http: {url: '${ENDPOINTS}/` + path + `', verb: POST}}], result_map: 'root = root.assign(this)'}}, `
	}
	maps.Copy(files, benthosConfigFiles("calls.jsonl", "50", benthosBranches))
	return benchJob{
		name: name, isJSON: true, requiredProgram: "nginx", startServer: startNginx, files: files, setup: createDocumentsCmd,
		tools: []tool{weirRunTool, {"a loop in Go", "loop", loopCmd + " <calls.jsonl >out", maxRatio}, benthosTool},
	}
}

// dedupeJob returns a job that removes duplicates from five times as many lines as the other jobs read. keyCount is a
// shell arithmetic expression for the number of distinct keys.
func dedupeJob(name, keyCount string) benchJob {
	return benchJob{
		// The benchmark ends with a summary, the mean of weir's time relative to DuckDB's on everyday jobs. excludeFromMean
		// keeps this job out of it.
		name: name, isJSON: true, requiredProgram: "duckdb", excludeFromMean: true,
		files: pipelineFiles("in -> first -> out", `
  in:    {tap: {file: events.jsonl}}
  first: {dedupe: {key: .id}}
  out:   {sink: {file: out}}`),
		// All lines with the same key are identical, because DuckDB may keep any one of them.
		setup: `awk -v lines=$((5 * N)) -v keys=$((` + keyCount + `)) 'BEGIN { srand(1); for (i = 0; i < lines; i++) {
			k = i < keys ? i * 7919 % keys : int(rand() * keys); printf "{\"id\":\"order-%d\",\"amount\":%d,\"shop\":\"shop-%d\"}\n", k, k % 977, k % 50 } }' >events.jsonl`,
		tools: []tool{weirRunTool, {"DuckDB", "duckdb", `duckdb -c "copy (select distinct on (id) * from 'events.jsonl') to 'out' (format json)"`, 1.5}},
	}
}

// userCodeAndDedupeJobs returns all jobs that this file defines.
func userCodeAndDedupeJobs() (all []benchJob) {
	for _, p := range programJobs {
		all = append(all, p.toJob())
	}
	all = append(all, pythonFunctionJobs()...)
	all = append(all, clusterJobs()...)
	const score = "\n  score: {http: '${ENDPOINTS}/score', output: merge}"
	return append(all,
		endpointJob("endpoint: output merge", "in -> score -> out", score, 1.15, "score"),
		endpointJob("endpoint: two and a merge", "in -> score, place -> both -> out", score+`
  place: {http: '${ENDPOINTS}/place', output: merge}
  both: {merge: object}`, 1.3, "score", "place"),
		dedupeJob("dedupe: many keys", "4 * N / 3 + 1"),
		dedupeJob("dedupe: few keys", "N / 6 + 1"),
	)
}
