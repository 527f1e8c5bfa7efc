package main

// unchangedFilesJob measures a second run over files that are all finished. Its cost must grow no faster than their number.
//
// The setup makes the first runs, unless an earlier invocation with -inputs has. It then traces a second run over the larger
// folder, and fails if that opens an input.
func unchangedFilesJob() benchJob {
	const run = "weir run unchanged.yaml --json --data-dir unchanged/$n/state --set dir=unchanged/$n"
	return benchJob{
		name:            "a second run over 100,000 unchanged files",
		requiredProgram: "strace",
		files: map[string]string{"unchanged.yaml": `pipeline: bench
graph: in -> out
roles:
  in:  {tap: {glob: '${dir}/in/*'}, records: file}
  out: {sink: {directory: '${dir}/out'}}
`},
		setup: `set -e
for n in 10000 100000; do
  [ -d unchanged/$n/in ] || { mkdir -p unchanged/$n/in; seq $n | split -l 1 -a 5 - unchanged/$n/in/file-; }
  ` + run + ` >/dev/null
done
strace -f --seccomp-bpf -e trace=open,openat -o unchanged/trace ` + run + ` >/dev/null
! grep -m 3 /in/file- unchanged/trace >&2`,
		afterRun: `grep -o '"records_in":0,' unchanged/stats >out`,
		tools: []tool{
			{"weir run", "weir", "n=100000; " + run + " >unchanged/stats", 0},
			{"weir over 10,000 files", "weir", "n=10000; " + run + " >unchanged/stats", 12},
		},
	}
}
