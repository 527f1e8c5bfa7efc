package simcmd

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
)

// testedPipeline is a format, whose argument is the role that receives the test's input.
const testedPipeline = `
pipeline: compared
graph: in -> work -> out
roles:
  in:   {tap: stdin, records: line}
  work: {exec: [cat], mode: line}
  out:  {sink: stdout}
tests: [{name: t, input: {%s: [a]}, expect: {out: [a]}}]
`

// TestWhatIfReportsViolation checks that a violation fails the command, is saved, and is printed with a command that
// reruns the same roles.
func TestWhatIfReportsViolation(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("TMPDIR", t.TempDir())
	for role, wants := range map[string][]string{
		"in":   {"at 5s kill node-1 for 5s\n", "again: weir sim p.yaml --scenario failure.txt --seed 1\n"},
		"work": {"not used: the tests' input into work", "again: weir sim p.yaml --seed 1 --nodes 3 --what-if\n"},
	} {
		text := fmt.Sprintf(testedPipeline, role)
		if err := os.WriteFile("p.yaml", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg := config{Shared: testShared, File: "p.yaml", WhatIf: true, Nodes: 3}
		failures, err := enumerateFailures(cfg)
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		if reportWhatIf(cfg, failures, []whatIfRow{newWhatIfRow(&failures[0], newViolatedRun(1))}, &out, io.Discard) == nil {
			t.Error("the command succeeds")
		}
		t.Log(out.String())
		for _, want := range append(wants, "VIOLATED: see below", "I20", "history of seed 1: ") {
			if !strings.Contains(out.String(), want) {
				t.Errorf("the report lacks %q", want)
			}
		}
	}
}
