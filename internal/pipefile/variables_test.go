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
