package pipefile_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sirupsen/logrus"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

// parseBesideDotEnv parses a pipeline whose role m has the given value in its env.
func parseBesideDotEnv(t *testing.T, dotEnv, value string, overrides map[string]string) *pipefile.File {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, ".env"), []byte(dotEnv), 0o600); err != nil {
		t.Fatal(err)
	}
	text := "pipeline: p\ngraph: in -> m -> out\nroles: {in: {tap: stdin}, out: {sink: stdout}, m: {sh: cat, env: {V: '" + value + "'}}}"
	f, err := pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), overrides, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestDotEnvComesLast(t *testing.T) {
	t.Setenv("TEST_B", "environment")
	const dotEnv = "\ufeff# a comment\r\nTEST_A=file\r\nTEST_B=file\r\nexport TEST_C = 'a $b' # c\r\nTEST_D=\"${TEST_B}/${TEST_E:-e}\"\r\nUNUSED=1"
	f := parseBesideDotEnv(t, dotEnv, "${TEST_A} ${TEST_B} ${TEST_C} ${TEST_D}", map[string]string{"TEST_A": "set"})
	const want = "map[TEST_A:set TEST_B:environment TEST_C:a $b TEST_D:environment/e]"
	if got := fmt.Sprint(f.Variables("m")); got != want || f.CheckVariables() != nil {
		t.Errorf("the values for other nodes are %s with the error %v, want %s", got, f.CheckVariables(), want)
	}
	if got := f.Roles["m"].Environ()[0]; got != "V=set environment a $b environment/e" {
		t.Errorf("the program gets %s", got)
	}
}

func TestDotEnvIsNeverQuoted(t *testing.T) {
	var log bytes.Buffer
	logrus.SetOutput(&log)
	defer logrus.SetOutput(os.Stderr)
	const invalid = "TEST_A=1\nTEST_B=pa$hunter2\nTEST_C=\"hunter2"
	err := parseBesideDotEnv(t, invalid, "${TEST_A}", nil).CheckVariables()
	if got := fmt.Sprint(err, &log); !strings.Contains(got, ".env is not valid") || strings.Contains(got, "hunter2") {
		t.Errorf("the error and the log are %q, want the file's name and none of its text", got)
	}
	if err := parseBesideDotEnv(t, invalid, "${TEST_A}", map[string]string{"TEST_A": "1"}).CheckVariables(); err != nil {
		t.Errorf("a file that no variable needs causes the error %v", err)
	}
}

func TestVariableDefaults(t *testing.T) {
	for value, want := range map[string]string{
		"${TEST_SET:-d}":                      "set",
		"${TEST_UNSET:-d} ${TEST_EMPTY:-e}":   "d e",
		"<${TEST_UNSET:-}>":                   "<>",
		"${TEST_UNSET:-out/{date}:-1}":        "out/{date}:-1",
		"${TEST_UNSET:-${TEST_SET:-d}/x}":     "set/x",
		"${TEST_SET:-${TEST_UNSET}}":          "set",
		"$${TEST_UNSET:-d} ${TEST_UNSET:-$$}": "${TEST_UNSET:-d} $$",
	} {
		const dotEnv = "TEST_SET=set\nTEST_EMPTY="
		f := parseBesideDotEnv(t, dotEnv, value, nil)
		if got := string(f.Roles["m"].Env["V"]); got != want || f.CheckVariables() != nil {
			t.Errorf("%s: got %q (%v), want %q", value, got, f.CheckVariables(), want)
		}
		// Under weir apply --ship, a node has only the variables of its own environment.
		logged := f.Pipeline
		for i, r := range logged.Roles {
			if r.Name == "m" {
				logged.Roles[i].Spec, _ = f.EncodeSpec("m", nil)
			}
		}
		onNode := func([]string) (map[string]string, error) { return map[string]string{"TEST_SET": "set"}, nil }
		if shipped, err := pipefile.FromShippedRole(logged, "m", f.Dir, onNode); err != nil || string(shipped.Roles["m"].Env["V"]) != want {
			t.Errorf("%s: the shipped role differs, or has the error %v", value, err)
		}
	}
	if err := parseBesideDotEnv(t, "", "${TEST_A:-${TEST_B}}", nil).CheckVariables(); !strings.Contains(fmt.Sprint(err), "TEST_B is not set") {
		t.Errorf("got %v, want an error about the variable in the default", err)
	}
}

func TestDefaultCountsLikeItsValue(t *testing.T) {
	valueOf := func(text, dotEnv string) string {
		for _, kv := range parseBesideDotEnv(t, dotEnv, text, nil).KeyValues("m") {
			if kv.Path == "env" {
				return kv.Value
			}
		}
		return ""
	}
	for _, c := range []struct{ text, dotEnv, want string }{
		{"${TEST_A:-one}", "", "one"}, {"${TEST_A:-one}", "TEST_A=two", "two"}, {"${TEST_A:-${TEST_B:-one}}", "TEST_B=two", "two"},
	} {
		if got := valueOf(c.text, c.dotEnv); !strings.Contains(got, c.want) || strings.Contains(got, "$") {
			t.Errorf("%s with %q counts as %s, want %s", c.text, c.dotEnv, got, c.want)
		}
	}
	if a, b := parseBesideDotEnv(t, "", "${TEST_A:-1}", nil), parseBesideDotEnv(t, "", "${TEST_A:-2}", nil); a.ProgramHash("m") == b.ProgramHash("m") {
		t.Error("an edit of the default does not change the hash that nodes compare")
	}
}
