package main

import (
	"fmt"
	"os"
	"strings"

	"weir/bench/internal/driver"
)

// This file measures what a cluster of local processes adds to the cost of a job.

const (
	// clusterInputDivisor makes 30,000 documents of the default 600,000 lines.
	clusterInputDivisor = 20
	// maxClusterCPURatio and maxSendsPerRecord are the targets for 22 nodes.
	maxClusterCPURatio = 1.4
	maxSendsPerRecord  = 2.5
)

func clusterJobs() []benchJob {
	up := func(nodes int) tool {
		command := fmt.Sprintf(`sed 's/NODES/%d/' weir.yaml >sized.yaml; weir up sized.yaml --set input="${INPUT:-series.jsonl}"`, nodes)
		return tool{fmt.Sprintf("weir up, %d nodes", 2*nodes+2), "weir", command, 0}
	}
	const goSource = `export LC_ALL=C.UTF-8; src=$(go env GOROOT)/src; `
	return []benchJob{{
		name: "cluster: two endpoints in series", isJSON: true, requiredProgram: "nginx", startServer: startNginx,
		files: pipelineFiles("in -> score -> place -> out", `
  in:    {tap: {file: '${input}'}}
  score: {http: '${ENDPOINTS}/score', output: merge, nodes: NODES}
  place: {http: '${ENDPOINTS}/place', output: merge, nodes: NODES}
  out:   {sink: {file: out}}`),
		setup:      fmt.Sprintf("head -n $((N / %d + 1)) in.jsonl >series.jsonl; head -n 1 in.jsonl >first.jsonl", clusterInputDivisor),
		startInput: "first.jsonl",
		tools:      []tool{up(10), up(1)},
	}, {
		name: "cluster: gosrc", requiredProgram: "go", setup: `cp "$EXAMPLES/gosrc/weir.yaml" gosrc.yaml`,
		beforeRun: "rm -f long-names.txt .long-names.*", afterRun: "mv long-names.txt out",
		tools: []tool{
			{"weir up", "weir", goSource + `weir up gosrc.yaml --set src="$src"`, 0},
			{"the shell", "grep", goSource + `find "$src/" -name '*.go' -type f -exec cat {} + | sed 's,//.*,,' |
				grep -aoE '[[:alpha:]_][[:alnum:]_]{15,}' | awk '{ print length($0), $0 }' >long-names.txt`, 0.9},
		},
	}}
}

// printClusterCost compares the two clusters of a job that has a startInput.
func (b *benchRunner) printClusterCost(j benchJob, large, small resourceUsage) {
	ratio, records := large.cpu.Seconds()/small.cpu.Seconds(), float64(max(b.lines/clusterInputDivisor, 1))
	b.table.PrintRow(j.name, "ratio of CPU times", "", "", "", fmt.Sprintf("%.2f", ratio), driver.FormatMaxTarget(ratio, maxClusterCPURatio, ""))
	if sends := float64(large.udpSends) / records; sends > 0 {
		b.table.PrintRow(j.name, "UDP sends per record", "", "", "", fmt.Sprintf("%.1f and %.1f", sends, float64(small.udpSends)/records),
			driver.FormatMaxTarget(sends, maxSendsPerRecord, ""))
	}
}

// countUDPSends returns how many UDP datagrams all processes of this machine have sent, or 0 outside Linux.
func countUDPSends() (sends int64) {
	text, _ := os.ReadFile("/proc/net/snmp")
	for line := range strings.Lines(string(text)) {
		var skipped int64
		if _, err := fmt.Sscanf(line, "Udp: %d %d %d %d", &skipped, &skipped, &skipped, &sends); err == nil {
			break
		}
	}
	return sends
}
