package testcases

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/tier"
)

// testPipelines holds the graphs and roles that the test tables refer to by name. The programs, files and servers of
// their taps and sinks do not exist.
var testPipelines = map[string]string{
	"copy":    "in -> out\nroles: {in: {tap: stdin}, out: {sink: {file: out.txt}}}",
	"lake":    "in -> out\nroles: {in: {tap: stdin}, out: {sink: {s3: 's3://lake/{date}/{n}.parquet', time: 'json:t', columns: {n: bigint}}}}",
	"ordered": "a, b -> out\nroles: {a: {tap: put}, b: {tap: {file: log, follow: true}}, out: {sink: stdout, order: source}}",
	"steps": `in -> n -> size -> sum -> out; size.big -> big
roles: {in: {tap: stdin}, n: {jq: .n}, size: {route: {big: '. > 9'}}, sum: {aggregate: {into: {n: sum(.)}}, every: 1ms, nodes: 2},
  out: {sink: stdout}, big: {sink: discard}}`,
	"rejects": "in -> n -> out; n.dead -> bad\nroles: {in: {tap: stdin}, n: {jq: .n}, out: {sink: stdout}, bad: {sink: discard}}",
	"servers": `in -> geo -> out
roles: {in: {tap: {kafka: {brokers: ['${NO_BROKER}'], topic: t}}}, out: {sink: {postgres: {url: '${NO_DATABASE}', table: t}}},
  geo: {http: '${NO_API}/ip/{json:ip}', output: merge, rate: 1/h, needs: [net]}}`,
	"merge": `in -> a, b -> m -> out
roles: {in: {tap: stdin}, a: {jq: '{a: .}'}, b: {exec: [./absent], mode: line}, m: {merge: object}, out: {sink: stdout}}`,
	"sort":  "in -> p -> out\nroles: {in: {tap: stdin}, p: {sh: sort -r, mode: whole}, out: {sink: stdout}}",
	"shell": "in -> p -> out\nroles: {in: {tap: jobs}, p: {sh: 'eval \"$(cat)\"', backoff: 10m}, out: {sink: result}}",
	"env":   "in -> p -> out\nroles: {in: {tap: stdin}, p: {sh: cat, env: {A: '${NO_TOKEN}'}}, out: {sink: stdout}}",
	"go":    "in -> p -> out\nroles: {in: {tap: stdin}, p: {go: f}, out: {sink: stdout}}",
	"csv":   "in -> out\nroles: {in: {tap: {glob: '*.csv', csv: true}}, out: {sink: {sqlite: {file: db, table: t}}}}",
	"files": "in -> p -> out\nroles: {in: {tap: {glob: '*.x'}, records: file}, p: {sh: cat}, out: {sink: {directory: out}}}",
	"split": "in -> a, b -> out\nroles: {in: {tap: stdin, send: split}, a: {jq: .}, b: {jq: .}, out: {sink: stdout}}",
	"edges": `in -> p -> out; in -> some
roles: {in: {tap: stdin}, p: {exec: [cat], mode: line, nodes: 2}, out: {sink: stdout}, some: {sink: discard}}
edges: {in -> p: {by: key, key: line}, in -> some: {lossy: newest}}`,
}

func writeFiles(t *testing.T, files map[string]string) {
	t.Helper()
	for name, text := range files {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// runCase runs one case in the current directory, and returns its failures, or the error that rejects it. The case is
// on line 2 of its file.
func runCase(t *testing.T, r Runner, pipeline, body string) (string, error) {
	t.Helper()
	writeFiles(t, map[string]string{
		"p.yaml": "pipeline: p\ngraph: " + testPipelines[pipeline], "p.test.yaml": "tests:\n- {name: c, " + body + "}\n", "ab": "a\nb\n",
	})
	f, err := pipefile.Load("p.yaml", nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	all, err := Load("p.yaml", f)
	if err != nil {
		return "", err
	}
	if err := r.Check("p.yaml", f, all[0]); err != nil {
		return "", err
	}
	r.Timeout = cmp.Or(r.Timeout, 2*time.Minute)
	return strings.Join(r.Run(t.Context(), f, all[0]).Failures, "\n"), nil
}

func TestCasesPassOrFail(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct{ name, pipeline, body, failure string }{
		{"by value in any order", "copy", `input: {in: [x, '', '{"a":1,"b":2}']}, expect: {out: ['{"b": 2.0, "a": 1}', x, '']}`, ""},
		{"a row with its time", "lake", `input: {in: ['{"t":1}']}, expect: {out: ['{"t":1}']}`, ""},
		{"a row without its time", "lake", `input: {in: ['{"n":1}']}, expect: {out: ['{"n":1}']}`, "from which the sink takes its time"},
		{"a row that does not fit", "lake", `input: {in: ['{"t":1,"n":"x"}']}, expect: {out: ['{"t":1,"n":"x"}']}`, "does not fit the type bigint"},
		{"no input", "copy", `input: {in: []}, expect: {out: []}`, ""},
		{"large number", "copy", `input: {in: [9007199254740993]}, expect: {out: [9007199254740992]}`, "- 9007199254740992\n+ 9007199254740993"},
		{"duplicate", "copy", `input: {in: [a, a]}, expect: {out: [a]}`, "\n+ a"},
		{"empty line", "copy", `input: {in: ['']}, expect: {out: []}`, `+ ""`},
		{"count", "copy", `input: {in: {file: ab}}, expect: {out: {count: 0}}`, "count of 2, not 0"},
		{"all of text", "copy", `input: {in: [b, a]}, expect: {out: {all: 'test("[ab]")', count: 2, file: ab}}`, ""},
		{"all of none", "copy", `input: {in: []}, expect: {out: {all: 'true'}}`, "has no records"},
		{"all without a value", "copy", `input: {in: [1, 2]}, expect: {out: {all: 'select(. > 1)', count: 2}}`, "in 1 of 2"},
		{"all with a false value", "copy", `input: {in: ['[2,1]']}, expect: {out: {all: '.[] > 1'}}`, "in 1 of 1"},
		{"all with an error", "copy", `input: {in: [x]}, expect: {out: {all: '.a != 1'}}`, "the first error"},
		{"all of text and a number", "copy", `input: {in: [oops, 6]}, expect: {out: {all: '. > 5'}}`, "in 1 of 2"},
		{"all of digits as text", "copy", `input: {in: ['{"s":"200"}']}, expect: {out: {all: '.s >= 500'}}`, "use tonumber"},
		{"all of a missing field", "copy", `input: {in: ['{}']}, expect: {out: {all: 'def f: .ms; f < 9'}}`, "use tonumber"},
		{"all of an optional field", "copy", `input: {in: ['{}', '{"ms":1}']}, expect: {out: {all: '.ms == null or .ms < 9'}}`, ""},
		{"all of a large number", "copy", `input: {in: [9007199254740993]}, expect: {out: {all: '. == 9007199254740992'}}`, "in 1 of 1"},
		{"order", "ordered", `input: {a: [1, 2, 3]}, expect: {out: [1, 3, 2]}`, "a different order from the list, from line 2"},
		{"taps interleave", "ordered", `input: {a: [1, 2], b: [3, 4]}, expect: {out: [3, 1, 4, 2]}`, ""},
		{"each tap has an order", "ordered", `input: {a: [1, 2], b: [3, 4]}, expect: {out: [1, 2, 4, 3]}`, "a different order"},
		{"order of a whole program", "sort", `input: {in: [a, b]}, expect: {out: [a, b]}`, "a different order"},
		{"whole program", "sort", `input: {p: [a, b]}, expect: {out: [b, a], p: [b, a]}`, ""},
		{"whole mock", "sort", `input: {in: [a, b]}, mock: {p: {reply: '$(x) %s'}}, expect: {out: ['$(x) %s']}`, ""},
		{"roles and ports", "steps", `input: {in: ['{"n":1}', '{"n":10}', x], size: [2]},
  expect: {n: [1, 10], n.dead: [x], size.big: [10], sum: {all: .n == 3}, sum.dead: [], out: {count: 1}}`, ""},
		{"dead letter", "steps", `input: {in: [x]}, expect: {big: []}`, "n.dead has dead letters, and the case expects none there\n+ x\nthe first reason"},
		{"dead letter on an edge", "rejects", `input: {in: [x]}, expect: {out: []}`, "n.dead has dead letters"},
		{"dead letter at its sink", "rejects", `input: {in: [x]}, expect: {bad: [x]}`, ""},
		{"endpoint", "servers", `input: {in: ["{\n\"ip\":1}", '{}']}, mock: {geo: {reply: '{"c":2}'}}, expect: {out: ['{"ip":1,"c":2}'], geo.dead: ['{}']}`, ""},
		{"status of an endpoint", "servers", `input: {in: ['{"ip":1}']}, mock: {geo: {status: 404}}, expect: {out: [], geo.dead: ['{"ip":1}']}`, ""},
		{"two failures", "servers", `input: {in: ['{"ip":1}']}, mock: {geo: {fail: 2, reply: '{"c":2}'}}, expect: {out: ['{"ip":1,"c":2}']}`, ""},
		{"three failures", "servers", `input: {in: ['{"ip":1}']}, mock: {geo: {fail: 3}}, expect: {out: []}`, "500 Internal Server Error"},
		{"429 costs no attempt", "servers", `input: {in: ['{"ip":1}']}, mock: {geo: {status: 429, fail: 5}}, expect: {out: ['{"ip":1}']}`, ""},
		{"exit code of a mock", "env", `input: {in: [a]}, mock: {p: {status: 65, fail: 1, reply: x}}, expect: {out: [], p.dead: [a]}`, ""},
		{"after an endpoint", "servers", `input: {out: [a]}, expect: {out: [a]}`, ""},
		{"merge", "merge", `input: {in: [1, x]}, mock: {b: {reply: '{"b":2}'}}, expect: {out: ['{"a":1,"b":2}'], a.dead: [x], b: {count: 2}}`, ""},
		{"merge without a part", "merge", `input: {in: [1]}, mock: {b: {reply: x}}, expect: {out: []}`, "m.dead has dead letters"},
		{"one branch", "merge", `input: {a: [1]}, expect: {a: ['{"a":1}']}`, ""},
		{"missing program", "merge", `input: {in: [1]}, expect: {out: []}`, "absent"},
		{"job and stderr", "shell", `input: {in: ['echo $WEIR_HEADER_WEIR_JOB; echo e >&2']}, expect: {out: [test-1], p.err: [e]}`, ""},
		{"failing program", "shell", `input: {in: [exit 3]}, expect: {out: []}`, "p.dead has dead letters"},
		{"failing run", "shell", `input: {in: [exit 127]}, expect: {out: []}`, "127"},
		{"mock of a block", "env", `input: {in: [a, b]}, mock: {p: {reply: x}}, expect: {out: [x, x]}`, ""},
		{"mock of Go code", "go", `input: {in: [a]}, mock: {p: {reply: ''}}, expect: {out: []}`, ""},
		{"CSV", "csv", `input: {in: ['a,b', 'x,y']}, expect: {out: ['{"a":"x","b":"y"}']}`, ""},
		{"whole files", "files", `input: {in: ["a\nb\n", c]}, expect: {out: [c, "a\nb"], p: {count: 2}}`, ""},
		{"lines of a whole file", "files", `input: {p: ["b\na\n"]}, expect: {out: {file: ab}}`, "a different order"},
		{"split", "split", `input: {in: [1, 2]}, expect: {out: [1, 2]}`, ""},
		{"keyed and lossy edges", "edges", `input: {in: [a], p: [b]}, expect: {out: [a, b], some: [a]}`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			got, err := runCase(t, Runner{}, c.pipeline, c.body)
			if err != nil || (got == "") != (c.failure == "") || !strings.Contains(got, c.failure) {
				t.Errorf("got %q and error %v, want %q", got, err, c.failure)
			}
			if files, _ := filepath.Glob("*"); len(files) != 3 {
				t.Errorf("the case has made a file: %v", files)
			}
		})
	}
}

func TestInvalidCasesAreRejected(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range [][3]string{
		{"copy", `input: {in: [a]}`, `2:3: the case "c" expects nothing`},
		{"copy", `input: {in: [a]}, expect: {out: {}}`, "2:40: out expects nothing"},
		{"copy", `expect: {out: []}`, `2:3: the case "c" has no input`},
		{"copy", `input: {inn: [a]}, expect: {out: []}`, `2:21: the pipeline has no role "inn"`},
		{"copy", `input: {in: [{"a": 1}]}, expect: {out: []}`, "2:26: YAML reads a line as a mapping"},
		{"copy", `input: {in: {file: no}}, expect: {out: []}`, "2:21: cannot read no, the input of in: there is no such file"},
		{"copy", `input: {in: {file: .}}, expect: {out: []}`, "not a regular file"},
		{"copy", `input: {in: [a]}, expect: {out: {file: no}}`, "2:40: cannot read no, which out expects"},
		{"copy", `input: {in: [a]}, expect: {out: {all: .a = 1}}`, "write =="},
		{"copy", `input: {in: [a]}, expect: {out: {all: '.a >'}}`, "2:51: all: "},
		{"steps", `input: {in: [a]}, expect: {size.bug: []}`, `2:40: role size has no port "bug": it has big, dead`},
		{"steps", `input: {sum: [1]}, expect: {big: []}`, "checks nothing"},
		{"steps", `input: {in: [a]}, mock: {n: {reply: x}}, expect: {out: []}`, "cannot have a mock"},
		{"servers", `input: {in: [a]}, expect: {out: []}`, "2:3: role geo is an endpoint"},
		{"servers", `input: {in: [a]}, mock: {geo: {status: 429}}, expect: {out: []}`, "retried forever"},
		{"env", `input: {in: [a]}, mock: {p: {status: 404}}, expect: {out: []}`, "exits with at most 255"},
		{"merge", `input: {m: [a]}, expect: {out: []}`, "to its fork"},
		{"merge", `input: {a: [1]}, expect: {a: [], out: []}`, "only some of its branches"},
		{"split", `input: {in: [1]}, expect: {in: []}`, "send: split"},
		{"env", `input: {in: [1]}, expect: {out: []}`, "NO_TOKEN is not set"},
		{"go", `input: {in: [1]}, expect: {out: []}`, "no Go function f"},
	} {
		if _, err := runCase(t, Runner{}, c[0], c[1]); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s: got %v, want %q", c[1], err, c[2])
		}
	}
}

func TestHangingCaseFails(t *testing.T) {
	t.Chdir(t.TempDir())
	got, err := runCase(t, Runner{Timeout: 300 * time.Millisecond}, "shell", `input: {in: [sleep 1000]}, expect: {out: []}`)
	if !strings.Contains(got, "did not finish within") {
		t.Errorf("got %q and error %v", got, err)
	}
}

func TestUpdateRewritesExpectedFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct {
		name, pipeline, body, file, content string
		fails                               bool
	}{
		{"a new file is sorted", "copy", `input: {in: [2, 1]}, expect: {out: {file: d/w}}`, "d/w", "1\n2\n", false},
		{"an equal file stays", "copy", `input: {in: [2.0, 1]}, expect: {out: {file: d/w}}`, "d/w", "1\n2\n", false},
		{"a promised order stays", "ordered", `input: {a: [2, 1]}, expect: {out: {file: d/w}}`, "d/w", "2\n1\n", false},
		{"a failing case writes nothing", "rejects", `input: {in: [x]}, expect: {out: {file: d/w}}`, "d/w", "2\n1\n", true},
		{"an input stays", "sort", `input: {in: {file: ab}}, expect: {out: {file: ab}}`, "ab", "a\nb\n", true},
		{"two outputs in one file", "rejects", `input: {in: [x]}, expect: {bad: {file: w}, out: {file: w}}`, "w", "x\n", true},
	} {
		got, err := runCase(t, Runner{Update: true}, c.pipeline, c.body)
		content, _ := os.ReadFile(c.file)
		if err != nil || (got != "") != c.fails || string(content) != c.content {
			t.Errorf("%s: got %q and error %v, and the file holds %q", c.name, got, err, content)
		}
	}
}

const sampleTests = "\ntests: [{name: c, input: {in: [a]}, mock: {b: {reply: '${X}'}}, expect: {a.dead: {count: 1}, out: []}}]\n"

func TestTestsKeyDoesNotChangePipeline(t *testing.T) {
	text := "pipeline: p\ngraph: " + testPipelines["merge"]
	without, _ := pipefile.Parse("p.yaml", []byte(text), nil, plan.Resolve)
	with, err := pipefile.Parse("p.yaml", []byte(text+sampleTests), nil, plan.Resolve)
	if err != nil || !reflect.DeepEqual(with, without) {
		t.Errorf("the files differ, error %v", err)
	}
}

func TestFindResolvesPipelineFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{
		"a.yaml": "graph: x\ntests: []", "a.test.yaml": "", "b.yml": "", "b.test.yaml": "", "broken.yaml": "graph: x\ntests: [",
		"none.yaml": "graph: x", "other.yaml": "tests: []",
	})
	if got, err := Find([]string{".", "./a.yaml"}); !slices.Equal(got, []string{"a.yaml", "b.yml", "broken.yaml"}) {
		t.Errorf("got %v and error %v", got, err)
	}
	writeFiles(t, map[string]string{"orphan.test.yaml": ""})
	for _, path := range []string{".", "none.test.yaml", t.TempDir()} {
		if got, err := Find([]string{path}); err == nil {
			t.Errorf("%s: got %v, want an error", path, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	file, _ := pipefile.Parse("p.yaml", []byte("pipeline: p\ngraph: "+testPipelines["merge"]), nil, plan.Resolve)
	f.Add(sampleTests)
	f.Fuzz(func(t *testing.T, source string) {
		all, err := parseCases("p.test.yaml", []byte(source), true)
		for _, c := range all {
			_, graphErr := newTestGraph(file, c)
			err = cmp.Or(err, graphErr)
		}
		if bad, ok := errors.AsType[*configkey.Error](err); err != nil && (!ok || bad.File == "") || err == nil && len(all) == 0 {
			t.Errorf("got %d cases and error %v", len(all), err)
		}
	})
}
