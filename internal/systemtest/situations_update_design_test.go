package systemtest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// This file defines the projects that the kind "updates" of TestSituations changes between runs. It does no I/O.

// An updateDesign is one version of a project: tap -> gate -> filter -> lookup -> sign -> reducer -> sinks.
type updateDesign struct {
	tap              string // a key of updateTaps
	signer           string // "program" or "function"
	remember         bool
	isOnCluster      bool
	deleted, changed string   // the tap's keys
	reducer          string   // a key of updateReducers
	sinks            []string // keys of updateSinks, or of perInputSinks if isPerInput is set
	isPerInput       bool

	minimum        int // the variable of the filter
	script, module int // the versions of the signer's code
	unusedModule   int // the version of a module that nothing imports
	label          int // the version of the lookup table
	procs          int
	fault          string // a line that breaks the signer's script
}

const perFileTap = "whole files"

var (
	updateTaps = map[string]string{
		"file":     "{tap: {file: in/50.jsonl}}",
		"glob":     "{tap: {glob: 'in/*.jsonl'}}",
		"followed": "{tap: {file: in/50.jsonl, follow: true, until: end}}",
		"program":  "{tap: {sh: 'cat in/*.jsonl'}}",
		perFileTap: "{tap: {glob: 'in/*.jsonl'}, records: file}",
	}
	updateReducers = map[string]string{
		"":          "",
		"dedupe":    "{dedupe: {key: .k}}",
		"aggregate": "{aggregate: {by: {k: .k, by: .by, label: .row.label}, into: {n: sum(.n)}}}",
		"whole":     "{sh: 'sort | tail -n 3', mode: whole}",
	}
	updateSinks = map[string]string{
		"file":       "{sink: {file: out/all.jsonl}}",
		"ordered":    "{sink: {file: out/ordered.jsonl}, order: source}",
		"rotating":   "{sink: {file: 'out/part-{n}.jsonl', rotate: {size: 1KiB}}}",
		"partitions": "{sink: {file: 'out/by/{json:k}.jsonl'}}",
		"csv":        "{sink: {file: out/all.csv, csv: true, header: 'n,k,by'}}",
		"parquet":    "{sink: {file: out/all.parquet, columns: {n: bigint, k: bigint, by: text}}}",
		"table":      "{sink: {sqlite: {file: out/table.db, table: t, columns: {body: body}}}}",
		"upsert":     "{sink: {sqlite: {file: out/upsert.db, table: t, columns: {k: json:k, body: body}, upsert: [k]}}}",
		"directory":  "{sink: {directory: out/files}}",
	}
	// perInputSinks name an output like the directory sink's: the input's name, and another extension.
	perInputSinks = map[string]string{
		"file":    "{sink: {file: 'out/files/{input}.jsonl.txt'}}",
		"csv":     "{sink: {file: 'out/files/{input}.jsonl.csv', csv: true}}",
		"parquet": "{sink: {file: 'out/files/{input}.jsonl.parquet'}}",
	}
)

func pickKey(rng *rand.Rand, choices map[string]string, more ...string) string {
	keys := append(slices.Sorted(maps.Keys(choices)), more...)
	return keys[rng.IntN(len(keys))]
}

// newUpdateDesign generates a design. A run on a cluster cannot have a role with state.
func newUpdateDesign(rng *rand.Rand, isOnCluster, isPerInput bool) updateDesign {
	d := updateDesign{tap: pickKey(rng, updateTaps, "glob", "glob", perFileTap), signer: []string{"program", "function"}[rng.IntN(2)],
		remember: rng.IntN(2) == 0, procs: 1, isOnCluster: isOnCluster, isPerInput: isPerInput}
	if isPerInput {
		d.tap = "glob"
	}
	if d.tap == perFileTap {
		d.remember, d.sinks = false, []string{"directory"}
		return d
	}
	if !isOnCluster && !isPerInput && d.tap != "followed" {
		d.reducer = pickKey(rng, updateReducers, "")
	}
	d.addSink(rng)
	d.addSink(rng)
	return d
}

// addSink adds a random sink, unless the design has that one, or cannot have it.
func (d *updateDesign) addSink(rng *rand.Rand) {
	sink := pickKey(rng, d.sinkChoices())
	needsOrder := sink == "ordered" || sink == "upsert"
	hasOrder := d.reducer == "" || d.reducer == "dedupe" || d.reducer == "aggregate" && sink == "upsert"
	if sink == "directory" || needsOrder && !hasOrder {
		sink = "file"
	}
	if d.tap != perFileTap && !slices.Contains(d.sinks, sink) {
		d.sinks = append(slices.Clip(d.sinks), sink)
	}
}

func (d updateDesign) sinkChoices() map[string]string {
	if d.isPerInput {
		return perInputSinks
	}
	return updateSinks
}

// hasOwnOutputs reports whether each input has outputs that no other input contributes to.
func (d updateDesign) hasOwnOutputs() bool { return d.tap == perFileTap || d.isPerInput }

// The gate waits while $CONTROL_TOKEN/hold exists. The signers log their calls in $CONTROL_TOKEN/calls. The program for whole files names its
// outputs after its input's keys, so that another version has other outputs.
const (
	updateGate = `$| = 1; while (<STDIN>) { while (/"k":0/ && -e "$ENV{CONTROL_TOKEN}/hold") { mkdir "$ENV{CONTROL_TOKEN}/held"; select undef, undef, undef, 0.02 } print }`

	updateProgram = `$| = 1; $by = "v%d.%v";
while (<STDIN>) { open CALLS, ">>", "$ENV{CONTROL_TOKEN}/calls"; ($label) = /"label":"(\w+)"/; /"n":(\d+)/; print CALLS "$by $label $1\n"; close CALLS; s/}$/,"by":"$by"}/; print }
`
	updateFunction = `import os
import version

def sign(doc):
    by = f"v%d.{version.NUMBER}"
    with open(os.environ["CONTROL_TOKEN"] + "/calls", "a") as calls:
        calls.write(f"{by} {doc['row']['label']} {doc['n']}\n")
    return {**doc, "by": by}
`
	updateFileProgram = `$by = "v%d.%d"; $minimum = shift;
while (<STDIN>) { while (-e "$ENV{CONTROL_TOKEN}/hold") { mkdir "$ENV{CONTROL_TOKEN}/held"; select undef, undef, undef, 0.02 }
  /"n":(\d+),"k":(\d+)/; next if $1 %% 10 < $minimum; open OUT, ">>", "$ENV{WEIR_OUTPUT}/$ENV{WEIR_HEADER_NAME}.$2"; print OUT "$by $_"; close OUT }
`
)

// files returns the project's files besides its input, by name.
func (d updateDesign) files() map[string]string {
	files := map[string]string{
		".env":           fmt.Sprintf("MINIMUM=%d\n", d.minimum),
		"labels.csv":     "k,label\n" + strings.ReplaceAll("0,aN\n1,bN\n2,cN\n3,dN\n4,eN\n", "N", fmt.Sprint(d.label)),
		"gate/gate.pl":   updateGate,
		"perl/sign.pl":   fmt.Sprintf(updateProgram, d.script, d.module),
		"files/files.pl": fmt.Sprintf(updateFileProgram, d.script, d.module),
		"py/sign.py":     fmt.Sprintf(updateFunction, d.script),
		"py/version.py":  fmt.Sprintf("NUMBER = %d\n", d.module),
		"py/unused.py":   fmt.Sprintf("NUMBER = %d\n", d.unusedModule),
	}
	files["py/sign.py"] += d.fault
	if !d.remember && !d.isOnCluster { // The version is in a file that the signer reads, and the pipeline file does not name.
		files["py/version.py"], files["py/number"] = "NUMBER = int(open('py/number').read())\n", fmt.Sprintln(d.module)
		files["perl/sign.pl"] = `open NUMBER, "py/number" or die; chomp($number = <NUMBER>); ` + fmt.Sprintf(updateProgram, d.script, "$number")
	}
	if d.minimum == 0 { // The pipeline file has that default.
		files[".env"] = ""
	}
	tap := updateTaps[d.tap]
	if d.changed != "" {
		tap = strings.Replace(tap, "{tap: {", "{tap: {changed: "+d.changed+", ", 1)
	}
	if d.deleted != "" && d.tap != "followed" && d.tap != "program" {
		tap = strings.Replace(tap, "{tap: {", "{tap: {deleted: "+d.deleted+", ", 1)
	}
	f := &fileBuilder{roles: []string{"in: " + tap}, last: "in"}
	if d.tap == perFileTap {
		f.appendRole("sign", "exec: [perl, files/files.pl, '${MINIMUM:-0}'], output: files, procs: %d", d.procs)
	} else {
		f.appendRole("gate", "exec: [perl, gate/gate.pl], mode: line, procs: 1")
		f.appendRole("filter", "jq: 'select(.n %% 10 >= ${MINIMUM:-0})'")
		f.appendRole("label", "lookup: {file: labels.csv, csv: true, key: .k, match: '.k | tostring', into: row}")
		command := map[string]string{"program": "exec: [perl, perl/sign.pl], mode: line", "function": "function: 'py/sign.py:sign'"}[d.signer]
		if d.isOnCluster && d.signer == "function" {
			command += ", files: [py/version.py]"
		}
		f.appendRole("sign", "%s, procs: %d, remember: %t", command, d.procs, d.remember)
	}
	if d.reducer != "" {
		f.chains, f.roles, f.last = append(f.chains, f.last+" -> reduce"), append(f.roles, "reduce: "+updateReducers[d.reducer]), "reduce"
	}
	for _, sink := range d.sinks {
		from := f.last
		if sink == "csv" || sink == "parquet" {
			from = "to-" + sink
			f.chains, f.roles = append(f.chains, f.last+" -> "+from), append(f.roles, from+": {jq: '{n, k, by}'}")
		}
		f.chains, f.roles = append(f.chains, from+" -> "+sink), append(f.roles, sink+": "+d.sinkChoices()[sink])
	}
	// The variable is named like a credential, so that weir does not take the control files for a part of the programs.
	const env = "{env: {CONTROL_TOKEN: '${CONTROL_TOKEN}'}, "
	files["p.yaml"] = strings.NewReplacer("{exec:", env+"exec:", "{function:", env+"function:").Replace(f.yaml("p"))
	return files
}
