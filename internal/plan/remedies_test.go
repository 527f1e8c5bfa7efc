package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"weir/internal/pipefile"
	"weir/internal/tier"
)

// problemsOf returns what lint says of the graph and the roles of a file, and whether that refuses it.
func problemsOf(text string) (said string, refused bool) {
	f, err := pipefile.Parse("/p/weir.yaml", []byte("pipeline: p\n"+text), nil, Resolve)
	if err != nil {
		return err.Error(), true
	}
	problems := CheckFile(f)
	return fmt.Sprint(problems), slices.ContainsFunc(problems, func(p Problem) bool { return p.Severity == SeverityError })
}

// TestRemedies follows each remedy of testdata/remedies.txtar, which says how a case is written.
func TestRemedies(t *testing.T) {
	tier.Slow(t)
	cases, err := txtar.ParseFile("testdata/remedies.txtar")
	if err != nil || len(cases.Files) == 0 {
		t.Fatalf("there are no cases: %v", err)
	}
	for _, c := range cases.Files {
		parts := strings.Split(string(c.Data), "\n> ")
		text, remedies := withDefaults(parts[0]), parts[1:]
		if said, _ := problemsOf(text); !strings.Contains(said, c.Name) || len(remedies) == 0 {
			t.Errorf("%s\n got %s\nwant %s, and a remedy", text, said, c.Name)
			continue
		}
		for _, remedy := range remedies {
			followed := text
			for edit := range strings.SplitSeq(strings.TrimSpace(remedy), " && ") {
				before, after, _ := strings.Cut(edit, " =>")
				followed = strings.Replace(followed, before, strings.TrimPrefix(after, " "), 1)
			}
			if said, refused := problemsOf(followed); refused || strings.Contains(said, c.Name) {
				t.Errorf("%s: after %s lint says %s", c.Name, strings.TrimSpace(remedy), said)
			}
		}
	}
}

// withDefaults makes a file of a case's lines: the graph, the roles, and the keys of the file that end the roles.
func withDefaults(lines string) string {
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
