package main

// This file compares weir with the process pool that a Python user would write by hand, and measures what the key
// remember adds to a first run. All jobs apply one small function to half of the input's documents, from file to file.

const (
	pythonFunction = `def score(doc):
    return {"id": doc["id"], "slow": doc["ms"] > 500}
`
	// The pool has one process for each core, like weir. Its workers parse and encode, so that only strings are pickled. It
	// sends large chunks, and keeps no order, since weir keeps none either.
	functionPool = pythonFunction + `import json, multiprocessing
def handle(line):
    return json.dumps(score(json.loads(line))) + "\n"
if __name__ == "__main__":
    with multiprocessing.Pool() as pool, open("half.jsonl") as lines, open("out", "w") as out:
        out.writelines(pool.imap_unordered(handle, lines, chunksize=1000))
`
)

func pythonFunctionJobs() []benchJob {
	pool := tool{"multiprocessing.Pool", "python3", "python3 pool.py", 0.9}
	poolWithoutTarget := tool{pool.name, pool.program, pool.command, 0}
	// remember needs a data directory, so the run without it gets one too.
	remembering := tool{"weir run", "weir", "weir run remember.yaml --data-dir function-data", 0}
	forgetting := tool{"without remember", "weir", "weir run weir.yaml --data-dir function-data", 2}
	return []benchJob{
		pythonFunctionJob("function: blocks", "block", weirRunTool, pool),
		pythonFunctionJob("function: lines", "line", weirRunTool, poolWithoutTarget),
		pythonFunctionJob("function: remember, blocks", "block", remembering, forgetting),
		pythonFunctionJob("function: remember, lines", "line", remembering, forgetting),
	}
}

// pythonFunctionJob returns a job whose tap has the given value for the key records.
func pythonFunctionJob(name, records string, tools ...tool) benchJob {
	pipeline := func(roleOptions string) map[string]string {
		return pipelineFiles("in -> work -> out", `
  in:   {tap: {file: half.jsonl}, records: `+records+`}
  work: {function: 'worker.py:score'`+roleOptions+`}
  out:  {sink: {file: out}}`)
	}
	files := pipeline("")
	files["remember.yaml"] = pipeline(", remember: true")["weir.yaml"]
	files["worker.py"], files["pool.py"] = pythonFunction, functionPool
	return benchJob{name: name, isJSON: true, requiredProgram: "python3", files: files, tools: tools,
		setup: `head -n $(((N + 1) / 2)) in.jsonl >half.jsonl`, beforeRun: "rm -rf function-data"}
}
