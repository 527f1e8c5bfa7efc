package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestFileKeys(t *testing.T) {
	for role, want := range map[string]string{
		"sh: x, input: path, output: files":    "",
		"sh: x, input: path, mode: line":       "input: path, which needs exec or sh in mode: each",
		"sh: x, output: files, mode: whole":    "output: files, which needs exec or sh in mode: each",
		"http: 'http://x', output: files":      "output: files, which needs exec or sh in mode: each",
		"jq: ., input: path":                   "input, which is valid only with exec, sh or function",
		"sh: x, input: path, remember: true":   "cannot be combined with remember",
		"sh: x, input: path, output: merge":    "cannot be combined with output: merge",
		"sh: x, requires: [a], output: files":  "cannot be combined with requires",
		"sh: x, output: files, accept: 'true'": "cannot be combined with accept",
	} {
		text := "pipeline: p\ngraph: a -> b -> c\nroles: {a: {tap: {file: in}}, b: {" + role + "}, c: {sink: {directory: out}}}"
		f, err := pipefile.Parse("f.yaml", []byte(text), nil, plan.Resolve)
		if (err != nil) != (want != "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", role, err, want)
		}
		if err != nil {
			continue
		}
		if problems := plan.CheckFile(f); len(problems) > 0 || f.Roles["a"].Records != plan.Lines {
			t.Errorf("%s: records: %s, and problems %v", role, f.Roles["a"].Records, problems)
		}
		// Release 0.5.0 ignores unknown JSON fields, but rejects unknown YAML.
		if shipped, _ := f.EncodeSpec("b", nil); !strings.Contains(shipped, `input: path\noutput: files\n`) {
			t.Errorf("%s is shipped as %s", role, shipped)
		}
	}
}

func TestOutputFilesRejectsEdgesThatOutliveThem(t *testing.T) {
	for want, rest := range map[string]string{
		"order: source in role c":  "c: {sh: x, order: source}}\ngraph: a -> b -> c -> d",
		"merge in role c":          "c: {merge: array}}\ngraph: |\n  a -> b -> c -> d\n  a -> c",
		"lossy on the edge b -> c": "c: {sink: discard}}\nedges: {b -> c: {lossy: oldest}}\ngraph: |\n  a -> b -> c\n  b -> d",
	} {
		for setting, isRejected := range map[string]bool{", output: files": true, "": false} {
			text := "pipeline: p\nroles: {a: {tap: {file: in}, records: file}, b: {sh: x" + setting + "}, d: {sink: discard}, " + rest
			f, err := pipefile.Parse("f.yaml", []byte(text), nil, plan.Resolve)
			if err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(plan.CheckFile(f)); strings.Contains(got, want) != isRejected {
				t.Errorf("%s\nhas the problems %s", text, got)
			}
		}
	}
}
