package pipefile_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

const functionWithArgs = "function: 'm.py:f', args: "

// shippedCopy returns the role m as another node rebuilds it.
func shippedCopy(t *testing.T, f *pipefile.File, dir string) *pipefile.File {
	if err := plan.Ship(f); err != nil {
		t.Fatal(err)
	}
	shipped, err := pipefile.FromShippedRole(f.Pipeline, "m", dir, func([]string) (map[string]string, error) { return f.Variables("m"), nil })
	if err != nil {
		t.Fatal(err)
	}
	return shipped
}

func TestArgsKeepTheirTypesOnEveryNode(t *testing.T) {
	t.Setenv("TEST_T", "0.75")
	for args, want := range map[string]string{
		`{}`:                                                 ` []`,
		`{d: null, c: true, b: -1.5e3, a: 7}`:                `{"a":7,"b":-1.5e3,"c":true,"d":null} []`,
		`{a: 007, b: no, c: True, d: ~, e: 1.}`:              `{"a":"007","b":"no","c":"True","d":"~","e":"1."} []`,
		`{a: '7', b: "null", c: '', d: '$${x}'}`:             `{"a":"7","b":"null","c":"","d":"${x}"} []`,
		`{a: {z: 1, y: ['2', '${TEST_T}']}, t: '${TEST_T}'}`: `{"a":{"z":1,"y":["2","0.75"]},"t":"0.75"} [t]`,
	} {
		f := cachedRoleCase{role: functionWithArgs + args + ", threads: 3"}.mustParse(t)
		for place, r := range map[string]pipefile.Role{"local": f.Roles["m"], "shipped": shippedCopy(t, f, "/").Roles["m"]} {
			if got := fmt.Sprint(r.Function.Args, " ", r.Function.VariableArgs); got != want || r.Threads != 3 {
				t.Errorf("%s: the %s role has %s and %d threads, want %s and 3", args, place, got, r.Threads, want)
			}
		}
		if logged, _ := json.Marshal(f.Pipeline); strings.Contains(string(logged), "0.75") {
			t.Errorf("%s: the cluster's log has the value of a variable: %s", args, logged)
		}
	}
}

func FuzzArgs(f *testing.F) {
	for _, seed := range []string{`{a: 1}`, `{a: [007, '1', {b: null}], "c\n": "\u2028\x01"}`, `{a: !!str 1}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, args string) {
		file, err := cachedRoleCase{role: functionWithArgs + args}.parse(t)
		if err != nil || file.CheckVariables() != nil || file.Roles["m"].Function == nil {
			return
		}
		local, shipped := file.Roles["m"].Function.Args, shippedCopy(t, file, "/").Roles["m"].Function.Args
		if local != shipped || local != "" && !json.Valid([]byte(local)) {
			t.Errorf("%q becomes %s, and %s on another node", args, local, shipped)
		}
	})
}

func TestChangedArgumentIsAnEditUnlessItIsACredential(t *testing.T) {
	withVariable := func(name, value string) cachedRoleCase {
		return cachedRoleCase{role: functionWithArgs + "{a: '${" + name + "}'}", overrides: map[string]string{name: value}}
	}
	withArgs := func(text string) cachedRoleCase { return cachedRoleCase{role: functionWithArgs + text} }
	// evidence returns what each mechanism that detects edits sees of a role.
	evidence := func(c cachedRoleCase) map[string]any {
		f := c.mustParse(t)
		return map[string]any{"fingerprint": f.RoleFingerprint("m").Digest, "key": f.KeyValues("m")[0].Value}
	}
	for _, c := range []struct {
		a, b   cachedRoleCase
		isEdit bool
	}{
		{withArgs("{a: 1}"), withArgs("{a: 2}"), true},
		{withArgs("{a: 1}"), withArgs("{a: '1'}"), true},
		{withArgs("{a: 1, b: 2}"), withArgs("{b: 2, a: 1}, threads: 8"), false},
		{withVariable("MODEL", "a"), withVariable("MODEL", "b"), true},
		{withVariable("API_KEY", "a"), withVariable("API_KEY", "b"), false},
	} {
		after := evidence(c.b)
		for mechanism, before := range evidence(c.a) {
			if isEdit := !reflect.DeepEqual(before, after[mechanism]); isEdit != c.isEdit {
				t.Errorf("from %v to %v, the %s changes: %v, want %v", c.a, c.b, mechanism, isEdit, c.isEdit)
			}
		}
	}
}

func TestFunctionKeysThatCannotWork(t *testing.T) {
	for role, want := range map[string]string{
		"sh: cat, args: {a: 1}":    "valid only with function",
		"sh: cat, threads: 2":      "valid only with function",
		functionWithArgs + "[1]":   "args must be a mapping",
		functionWithArgs + "{a: }": "an argument has no value",
		functionWithArgs + "{a: " + strings.Repeat("x", 9000) + "}": "the limit is 8192",
		"function: m.mjs, threads: 2":                               "make it async",
		"function: 'm:f', threads: 2, batch: {lines: 8}":            "threads, which cannot be combined with batch",
		"function: 'm:f', input: path, batch: {lines: 8}":           "input: path, which cannot be combined with batch",
		"function: 'lib/m.rb:f'":                                    "neither a Python module nor a file",
	} {
		if _, err := (cachedRoleCase{role: role}).parse(t); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.60s: got the error %v, want %q", role, err, want)
		}
	}
}

func TestFunctionWithFilesWorksOnEveryNode(t *testing.T) {
	f, err := cachedRoleCase{role: "function: 'm:f', input: path, output: files"}.parse(t)
	if err != nil {
		t.Fatal(err)
	}
	edited, _ := cachedRoleCase{role: "function: 'm:f', input: path, output: files, attempts: 7"}.parse(t)
	adopted, err := f.Adopt(edited.Pipeline, "m")
	if err != nil {
		t.Fatal(err)
	}
	for place, file := range map[string]*pipefile.File{"adopted": adopted, "shipped": shippedCopy(t, f, "/")} {
		if cfg := plan.New(file, plan.RunMode{}).ProgramConfig("m"); !cfg.InputPath || !cfg.OutputFiles || !cfg.Frame || cfg.Function.Name != "f" {
			t.Errorf("the %s role has the configuration %+v, want a function with files", place, cfg)
		}
	}
}
