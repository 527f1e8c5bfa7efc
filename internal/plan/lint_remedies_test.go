package plan_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/tier"
)

// lintOutput returns the problems of a file that consists of a graph and roles, and whether any of them is an error.
func lintOutput(text string) (output string, rejected bool) {
	f, err := pipefile.Parse("/p/weir.yaml", []byte("pipeline: p\n"+text), nil, plan.Resolve)
	if err != nil {
		return err.Error(), true
	}
	problems := plan.CheckFile(f)
	return fmt.Sprint(problems), slices.ContainsFunc(problems, func(p plan.Problem) bool { return p.Severity == plan.SeverityError })
}

// TestLintRemediesResolveProblems applies each remedy in testdata/remedies.txtar, and checks that the problem
// disappears and that the file is accepted. That file also documents the format of a case.
func TestLintRemediesResolveProblems(t *testing.T) {
	tier.Slow(t)
	cases, err := txtar.ParseFile("testdata/remedies.txtar")
	if err != nil || len(cases.Files) == 0 {
		t.Fatalf("there are no cases: %v", err)
	}
	for _, c := range cases.Files {
		parts := strings.Split(string(c.Data), "\n> ")
		text, remedies := caseToFile(parts[0]), parts[1:]
		if output, _ := lintOutput(text); !strings.Contains(output, c.Name) || len(remedies) == 0 {
			t.Errorf("%s\n got %s\nwant %s, and a remedy", text, output, c.Name)
			continue
		}
		for _, remedy := range remedies {
			if output, rejected := lintOutput(withRemedyEdits(text, remedy)); rejected || strings.Contains(output, c.Name) {
				t.Errorf("%s: after %s lint says %s", c.Name, strings.TrimSpace(remedy), output)
			}
		}
	}
}

// withRemedyEdits returns text after the edits of one remedy.
func withRemedyEdits(text, remedy string) string {
	for edit := range strings.SplitSeq(strings.TrimSpace(remedy), " && ") {
		before, after, _ := strings.Cut(edit, " =>")
		text = strings.Replace(text, before, strings.TrimPrefix(after, " "), 1)
	}
	return text
}

// caseToFile builds a pipeline file from the lines of a case: the graph, then the roles, then any top-level keys. It
// adds default definitions for the roles in, out, a and b.
func caseToFile(lines string) string {
	graph, rest, _ := strings.Cut(lines, "\n")
	text := "graph: " + graph + "\nroles:\n"
	for name, role := range map[string]string{"in": "{tap: {file: in}}", "out": "{sink: {file: out}}", "a": "{jq: .a}", "b": "{jq: .b}"} {
		named := slices.Contains(strings.FieldsFunc(graph, func(r rune) bool { return r < 'a' || r > 'z' }), name)
		if named && !strings.Contains("\n"+rest, "\n  "+name+":") {
			text += "  " + name + ": " + role + "\n"
		}
	}
	return text + rest + "\n"
}
