package function

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"weir/internal/failure/deadreason"
	"weir/internal/record/docbuffer"
	"weir/internal/tier"
)

// An exchange is a request, and the responses to it. In want, each response is "out BODY", "done", "drop", "heartbeat",
// or the class of an error and its text, and " | " separates them. * matches any text.
type exchange struct {
	body, want string
	fields     string // further members of the request
}

const (
	inBatch     = `"last":false`
	lastOfBatch = `"last":true`
)

// conversations must give the same responses in both languages. testdata has their functions.
var conversations = []struct {
	name, function string
	oneCall        bool
	exchanges      []exchange
	stderr         string
	failure        string // the error of the message "failed"
	exitCode       int
}{
	{name: "documents", function: "act", stderr: "a banner*from print*from a child*module closed*", exchanges: []exchange{
		{body: `{"a": [1, 2.5, "é"]}`, want: `out {"a":[1,2.5,"é"]} | done`},
		{body: "\ufeff{\r\n \"a\": 1\r\n}\r\n", want: `out {"a":1} | done`},
		{body: `0`, want: `out 0 | done`},
		{body: `""`, want: `out "" | done`},
		{body: `null`, want: `done`},
		{body: " \r", want: `done`},
		{body: `"drop"`, want: `drop | done`},
		{body: `"print"`, want: `out "print" | done`},
		{body: `"\ud83d"`, want: `out "\ud83d" | done`},
		{body: `"iterator"`, want: `out 1 | out 2 | done`},
		{body: `"values"`, want: `out [null,"-Infinity",[0.5],"2030-01-02*",1180591620717411303424] | done`},
		{body: ``, fields: `"header":{"weir-value":"null"}`, want: `out  | done`},
		{body: `1` + strings.Repeat(" ", 200_000), want: `out 1 | done`},
	}},
	{name: "large integers", function: "act", exchanges: []exchange{
		{body: `[9007199254740993,-9223372036854775809,"\"12345678901234567890"]`,
			want: `out [9007199254740993,-9223372036854775809,"\"12345678901234567890"] | done`},
		{body: `{12345678901234567890:1}`, want: `poison *not a JSON document*`},
	}},
	{name: "failures", function: "act", exchanges: []exchange{
		{body: `text`, want: `poison *not a JSON document*`},
		{body: `"bad"`, want: `poison *no such user*`},
		{body: `"foreign"`, want: `poison *from another version*`},
		{body: `"retry"`, want: `retry *later*`},
		{body: `"fail"`, want: `error *Error: broken*`},
		{body: `"verbose"`, want: `error *testdata/tasks.*`},
		{body: `"unencodable"`, want: `poison *cannot be encoded*at .field*`},
		{body: `"function"`, want: `poison *JSON has no function, at .field*`},
		{body: `"nested drop"`, want: `poison *JSON has no *, at .field*`},
		{body: `"opaque"`, want: `poison *JSON has no Opaque, at .list[1].field*`},
		{body: `"exception"`, want: `poison *JSON has no *Error, at .field*`},
		{body: `"retry group"`, want: `retry *later*`},
		{body: `"mixed group"`, want: `error *later*`},
		{body: `"large"`, want: `poison *more than 1024 bytes: raise record-max*`},
	}},
	{name: "blocks", function: "act", exchanges: []exchange{
		{body: "1\n\n\"drop\"\r\nnull\n{}", want: "out 1\n{} | done"},
		{body: "1\n\"fail\"", want: "error *broken*"},
		{body: "1\ntext", want: "poison *not a JSON document*"},
		{body: strings.Repeat("1234\n", 5000), want: "out 1234\n*\n1234 | out 1234\n*\n1234 | done"},
	}},
	{name: "side effects", function: "act", oneCall: true, exchanges: []exchange{
		{body: "1\n2", want: "poison *several documents*"},
		{body: "[1,\n2]", want: "out [1,2] | done"},
	}},
	{name: "out of memory", function: "act", exitCode: 1, exchanges: []exchange{
		{body: `1`, want: `out 1 | done`}, {body: `"memory"`}, {body: `2`},
	}},
	{name: "generator", function: "generate", exchanges: generatorExchanges},
	{name: "async generator", function: "generate_async", exchanges: generatorExchanges},
	{name: "async calls overlap", function: "overlap", exchanges: []exchange{
		{body: `"first"`, want: `out "first" | done`}, {body: `"second"`, want: `out "second" | done`},
	}},
	{name: "batches", function: "act_on_all", exchanges: []exchange{
		{`1`, `out 1 | done`, inBatch}, {`text`, `poison *not a JSON*`, inBatch}, {``, `done`, inBatch},
		{`null`, `done`, inBatch}, {`"drop"`, `drop | done`, inBatch}, {`[2]`, `out [2] | done`, lastOfBatch},
		{`1`, `split *no such user*`, inBatch}, {`"bad"`, `split *no such user*`, lastOfBatch},
		{`"bad"`, `poison *no such user*`, lastOfBatch},
		{`1`, `retry *`, inBatch}, {`"retry"`, `retry *`, lastOfBatch},
		{`"skip"`, `split *1 results for a batch of 2*`, inBatch}, {`1`, `split *`, lastOfBatch},
	}},
	{name: "batch without a list", function: "optional", exchanges: []exchange{{`1`, `error *must return a list*`, lastOfBatch}}},
	{name: "context", function: "describe", exchanges: []exchange{
		{body: `1`, want: `out [2,null,{},null] | done`},
		{`1`, `out [2,"k",{"weir-job":"j"},"j"] | done`, `"key":"k","header":{"weir-job":"j"}`},
	}},
	{name: "context of a batch", function: "describe_all", exchanges: []exchange{
		{`1`, `out [2,"a"] | done`, inBatch + `,"key":"a"`}, {`1`, `out [2,"b"] | done`, lastOfBatch + `,"key":"b"`},
	}},
	{name: "optional parameter", function: "optional", exchanges: []exchange{{body: `1`, want: `out "unset" | done`}}},
	{name: "heartbeats end with their call", function: "beat", exchanges: []exchange{
		{body: `1`, want: `heartbeat *done`}, {body: `2`, want: `heartbeat *done`},
	}},
	{name: "state and close", function: "Counter", stderr: "*counted 2*module closed*", exchanges: []exchange{
		{body: `0`, want: `out 1 | done`}, {body: `0`, want: `out 2 | done`},
	}},
	{name: "missing name", function: "absent", exitCode: ExitNotLoadable, failure: "*'absent'*"},
	{name: "not a function", function: "constant", exitCode: ExitNotLoadable, failure: "*constant*"},
}

var generatorExchanges = []exchange{
	{body: `[1,null,{}]`, want: `out 1 | out {} | done`},
	{body: `[]`, want: `done`},
	{body: `[1,"fail"]`, want: `error *broken*`},
	{body: "[1,2]\n[3]", want: "out 1\n2\n3 | done"},
	{`[1,2]`, "out 1\n2\n | done", `"header":{"weir-record":"file"}`},
	{`1`, `out 1 | done`, inBatch}, {`2`, `out 2 | done`, lastOfBatch},
}

func TestConversations(t *testing.T) {
	tier.Slow(t)
	for _, suffix := range []string{"py", "mjs"} {
		for _, c := range conversations {
			t.Run(suffix+" "+c.name, func(t *testing.T) {
				t.Parallel()
				var requests strings.Builder
				for i, e := range c.exchanges {
					body, _ := json.Marshal(e.body)
					members := fmt.Sprintf(`"id":%d,"attempt":2,"body":%s,%s`, i+1, body, e.fields)
					fmt.Fprintf(&requests, "{%s}\n", strings.TrimSuffix(members, ","))
				}
				settings := Settings{File: "testdata/tasks." + suffix, Name: c.function, RecordMax: 1024, OneCall: c.oneCall, Tombstones: true}
				stdout, stderr, code := runRunner(t, "", settings, requests.String())
				if code != c.exitCode || !matches(c.stderr+"*", stderr) {
					t.Errorf("exit code %d and stderr %q, want %d and %q", code, stderr, c.exitCode, c.stderr)
				}
				if got := failureOf(t, stdout); !matches(c.failure, got) {
					t.Errorf("the runner failed with %q, want %q", got, c.failure)
				}
				responses := describeResponses(t, stdout)
				for i, e := range c.exchanges {
					got := strings.Join(responses[i+1], " | ")
					if !strings.Contains(e.want, "heartbeat") { // On a busy machine, any call may send some.
						got = strings.ReplaceAll(got, "heartbeat | ", "")
					}
					if !matches(e.want, got) {
						t.Errorf("request %.80q got %.600q, want %q", e.body, got, e.want)
					}
				}
			})
		}
	}
}

func TestLoading(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct {
		reference string
		files     map[string]string
		exitCode  int
		output    string
	}{
		{"absent.py:f", nil, ExitNotLoadable, "*No such file*absent.py*"},
		{"absent.mjs", nil, ExitNotLoadable, "*Cannot find module*absent.mjs*"},
		{"import.py:f", map[string]string{"import.py": "import no_such"}, ExitNotLoadable, "*line 1*No module named 'no_such'*"},
		{"import.mjs", map[string]string{"import.mjs": `import "no-such"`}, ExitNotLoadable, "*Cannot find package 'no-such'*"},
		{"syntax.py:f", map[string]string{"syntax.py": "\ndef f(:"}, ExitNotLoadable, "*line 2*SyntaxError*"},
		{"syntax.mjs", map[string]string{"syntax.mjs": "\nlet = = 1"}, ExitNotLoadable, "*syntax.mjs:2*SyntaxError*"},
		{"arity.py:f", map[string]string{"arity.py": "def f(): pass"}, ExitNotLoadable, "*f must take a document*"},
		{"raise.py:f", map[string]string{"raise.py": "raise OSError('no GPU')"}, 1, "*OSError: no GPU*"},
		{"json.py:f", map[string]string{"json.py": "import json\ndef f(d): return json.loads('7')"}, 0, `*"body":"7"*`},
		{"lib/a.py:f", map[string]string{"lib/a.py": "from b import f", "lib/b.py": "def f(d): return 7"}, 0, `*"body":"7"*`},
		{"pkg/a.py:f", map[string]string{"pkg/a.py": "from .b import f", "pkg/b.py": "def f(d): return 7", "pkg/__init__.py": ""}, 0, `*"body":"7"*`},
		{"json:f", map[string]string{"json/__init__.py": "from .b import f", "json/b.py": "def f(d): return 7"}, 0, `*"body":"7"*`},
		{"pkg/a.v2.py:f", map[string]string{"pkg/a.v2.py": "def f(d): return 7", "pkg/__init__.py": ""}, 0, `*"body":"7"*`},
		{"pkg/__init__.py:f", map[string]string{"pkg/__init__.py": "def f(d): return __name__"}, 0, `*"body":"\"pkg\""*`},
		{"absent.mod:f", nil, ExitNotLoadable, "*No module named 'absent'*"},
		{"guard.py:f", map[string]string{"guard.py": "def f(d): return 7\nassert __name__ != '__main__'"}, 0, `*"body":"7"*`},
		{"own.py:f", map[string]string{"own.py": "from weir_sdk import f", "weir_sdk.py": "def f(d): return 7"}, 0, `*"body":"7"*`},
		{"spawn.py:f", map[string]string{"spawn.py": "import multiprocessing\ndef g(): return 7\n" +
			"def f(d):\n with multiprocessing.get_context('spawn').Pool(1) as pool: return pool.apply(g)"}, 0, `*"body":"7"*`},
		{"a #$b.cjs:f", map[string]string{"a #$b.cjs": "module.exports = { f: () => 7 }"}, 0, `*"body":"7"*`},
		{"own.mjs", map[string]string{"own.mjs": `export { default } from "weir-sdk"`,
			"node_modules/weir-sdk/index.js": "module.exports = () => 7"}, 0, `*"body":"7"*`},
		{"thread.mjs", map[string]string{"thread.mjs": `import { Worker, parentPort } from "node:worker_threads"; parentPort?.postMessage(7);
			export default () => new Promise((resolve) => new Worker(new URL(import.meta.url)).on("message", resolve))`}, 0, `*"body":"7"*`},
	} {
		t.Run(c.reference, func(t *testing.T) {
			t.Parallel()
			dir := writeFiles(t, c.files)
			file, name, err := ParseReference(c.reference)
			if err != nil {
				t.Fatal(err)
			}
			stdout, stderr, code := runRunner(t, dir, Settings{File: file, Name: name, RecordMax: 1024}, `{"id":1,"attempt":1,"body":"1"}`+"\n")
			if code != c.exitCode || !matches(c.output, stdout+stderr) {
				t.Errorf("exit code %d and output %q, want %d and %q", code, stdout+stderr, c.exitCode, c.output)
			}
		})
	}
}

func TestEditInTheSameSecondIsLoaded(t *testing.T) {
	dir := writeFiles(t, map[string]string{"f.py": "from rates import RATE\ndef f(d): return RATE", "rates.py": "RATE = 1"})
	tier.Need(t, "python3")
	// Python caches the bytecode, and then takes the edited file for the same, since its size and time are equal.
	edit := exec.Command("python3", "-c", `import os, py_compile; py_compile.compile("rates.py"); t = os.stat("rates.py").st_mtime; `+
		`open("rates.py", "w").write("RATE = 2"); os.utime("rates.py", (t, t))`)
	if edit.Dir = dir; edit.Run() != nil {
		t.Fatal("cannot edit the module")
	}
	stdout, _, _ := runRunner(t, dir, Settings{File: "f.py", Name: "f", RecordMax: 1024}, `{"id":1,"attempt":1,"body":"1"}`+"\n")
	if !strings.Contains(stdout, `"body":"2"`) {
		t.Errorf("the output is %q, want the result of the edited module", stdout)
	}
}

func TestMissingFileGetsTheHint(t *testing.T) {
	for file, c := range map[string]struct {
		source   string
		wantHint bool
	}{
		"module.py":  {"import helpers", true},
		"module.mjs": {"import './helpers.mjs'", true},
		"late.py":    {"def f(d): open('model.bin')", true},
		"late.mjs":   {"import fs from 'fs'; export const f = () => fs.readFileSync('model.bin')", true},
		"system.py":  {"open('/absent/model.bin')", false},
		"system.mjs": {"import fs from 'fs'; fs.readFileSync('/absent/model.bin')", false},
	} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			settings := Settings{File: file, Name: "f", MissingFileHint: ShippedFileHint}
			stdout, _, _ := runRunner(t, writeFiles(t, map[string]string{file: c.source}), settings, `{"id":1,"attempt":1,"body":"1"}`+"\n")
			if !strings.Contains(stdout, `"error"`) || strings.Contains(stdout, ShippedFileHint) != c.wantHint {
				t.Errorf("the output is %q, want an error, and the hint to be present: %v", stdout, c.wantHint)
			}
		})
	}
}

func TestLauncherThatLosesTheProtocolIsRejected(t *testing.T) {
	dir := writeFiles(t, map[string]string{
		"launch.cjs": `process.exit(require("child_process").spawnSync(process.execPath, process.argv.slice(2), {stdio: "inherit"}).status)`,
	})
	_, stderr, code := runCommand(t, runnerCommand(t, dir, Settings{File: "f.mjs"}, "node", "launch.cjs"), "")
	if code != ExitNotLoadable || !matches("the interpreter is a launcher *tsx]\n", stderr) {
		t.Errorf("exit code %d and stderr %.300q, want 78 and one sentence about the interpreter", code, stderr)
	}
}

func TestReturnedDataFrameIsBadAndNamesTheSetting(t *testing.T) {
	t.Parallel()
	dir := writeFiles(t, map[string]string{"pandas.py": "class DataFrame: pass", "f.py": "import pandas\ndef f(d): return pandas.DataFrame()"})
	requests := `{"id":1,"attempt":1,"body":"1"}` + "\n" + `{"id":2,"attempt":1,"body":"1","last":true}` + "\n"
	stdout, _, _ := runRunner(t, dir, Settings{File: "f.py", Name: "f"}, requests)
	for _, id := range []int{1, 2} {
		const want = "*poison *DataFrame*input: pandas*batch*records: table*"
		if got := strings.Join(describeResponses(t, stdout)[id], " | "); !matches(want, got) {
			t.Errorf("request %d got %q, want %q", id, got, want)
		}
	}
}

func TestNaNReachesOnlyPython(t *testing.T) {
	for suffix, want := range map[string]string{"py": `out [null,"-Infinity"] | done`, "mjs": "poison *not a JSON document*"} {
		settings := Settings{File: "testdata/tasks." + suffix, Name: "act", RecordMax: 1024}
		stdout, _, _ := runRunner(t, "", settings, `{"id":1,"attempt":1,"body":"[NaN, -Infinity]"}`+"\n")
		if got := strings.Join(describeResponses(t, stdout)[1], " | "); !matches("*"+want, got) {
			t.Errorf("%s: got %q, want %q", suffix, got, want)
		}
	}
}

func TestPrintsHaveTheirOwnPipe(t *testing.T) {
	for _, suffix := range []string{"py", "mjs"} {
		reader, writer, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		cmd := runnerCommand(t, "", Settings{File: "testdata/tasks." + suffix, Name: "act", RecordMax: 1024, StdoutPipe: true})
		cmd.ExtraFiles = []*os.File{writer}
		_, stderr, _ := runCommand(t, cmd, `{"id":1,"attempt":1,"body":"\"print\""}`+"\n")
		writer.Close()
		prints, _ := io.ReadAll(reader)
		reader.Close()
		if want := "a banner\nfrom print\nfrom a child\nmodule closed\n"; string(prints) != want || stderr != "" {
			t.Errorf("%s: the pipe has %q and stderr %q, want %q and nothing", suffix, prints, stderr, want)
		}
	}
}

func TestASCIILocale(t *testing.T) {
	dir := writeFiles(t, map[string]string{"büro/f.py": "def größe(d):\n print(d)\n return d"})
	cmd := runnerCommand(t, dir, Settings{File: "büro/f.py", Name: "größe", RecordMax: 1024})
	cmd.Env = append(cmd.Env, "LC_ALL=C", "PYTHONCOERCECLOCALE=0", "PYTHONUTF8=0")
	stdout, stderr, code := runCommand(t, cmd, `{"id":1,"attempt":1,"body":"[\"é\"]"}`+"\n")
	if code != 0 || !strings.Contains(stdout, `"body":"[\"é\"]"`) {
		t.Errorf("exit code %d and output %q, want 0 and the document", code, stdout+stderr)
	}
}

func FuzzParseReference(f *testing.F) {
	for _, seed := range []string{"tasks.py:score", "a:b/fetch.mjs", "tasks.py", "tasks.py:", "shop.tasks:score", "a.js:b.js:größe"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, reference string) {
		file, name, err := ParseReference(reference)
		if err == nil && reference != file+":"+name && (reference != file || name != "default") {
			t.Errorf("%q became the file %q and the name %q", reference, file, name)
		}
	})
}

// writeFiles returns a new directory with the given files.
func writeFiles(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		_ = os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700) // WriteFile reports a failure.
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestCauseOfJavaScriptErrorHasItsTypeAndFirstLine(t *testing.T) {
	t.Parallel()
	const source = `const changes = [{}, { toString() { return this.message } }, { stack: "" }];
export function f(i) { throw Object.assign(new Error("first\n\nTypeError: last"), { name: "Invalid" }, changes[i]) }`
	var requests strings.Builder
	for i := range 3 {
		fmt.Fprintf(&requests, `{"id":%d,"attempt":1,"body":"%d"}`+"\n", i+1, i)
	}
	dir := writeFiles(t, map[string]string{"f.mjs": source})
	stdout, _, _ := runRunner(t, dir, Settings{File: "f.mjs", Name: "f"}, requests.String())
	responses := describeResponses(t, stdout)
	for i, want := range []string{"Invalid: first", "Invalid: first", "Invalid: first*"} {
		reason := strings.TrimPrefix(strings.Join(responses[i+1], ""), "error ")
		if got := deadreason.Split(reason).Cause; !matches(want, got) {
			t.Errorf("the cause of %q is %q, want %q", reason, got, want)
		}
	}
}

func TestMethodsOfCommonJSKeepTheirObject(t *testing.T) {
	t.Parallel()
	const source = `module.exports = { rate: 2, f(d, c) { return this.rate * c.attempt }, close() { console.log(this.rate) } }`
	dir, settings := writeFiles(t, map[string]string{"f.cjs": source}), Settings{File: "f.cjs", Name: "f", RecordMax: 1024}
	stdout, stderr, _ := runRunner(t, dir, settings, `{"id":1,"attempt":3,"body":"1"}`+"\n")
	if !strings.Contains(stdout, `"body":"6"`) || stderr != "2\n" {
		t.Errorf("got %q and the print %q, want the result 6 and the print 2", stdout, stderr)
	}
}

// runnerCommand returns the command of a runner, with the default interpreter unless one is given.
func runnerCommand(t *testing.T, dir string, settings Settings, interpreter ...string) *exec.Cmd {
	language, err := LanguageOf(settings.File)
	if err != nil {
		t.Fatal(err)
	}
	if len(interpreter) == 0 {
		interpreter = []string{language.Interpreter}
	}
	tier.Need(t, language.Interpreter)
	argv, env := language.Command(interpreter, settings)
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	return cmd
}

func runRunner(t *testing.T, dir string, settings Settings, requests string) (stdout, stderr string, exitCode int) {
	return runCommand(t, runnerCommand(t, dir, settings), requests)
}

func runCommand(t *testing.T, cmd *exec.Cmd, requests string) (stdout, stderr string, exitCode int) {
	var out, errOut strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(requests), &out, &errOut
	if err := cmd.Run(); cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return out.String(), errOut.String(), cmd.ProcessState.ExitCode()
}

// describeResponses returns the responses for each ID, in the notation of exchange.
func describeResponses(t *testing.T, stdout string) map[int][]string {
	responses, lastID := make(map[int][]string), 0
	var sections docbuffer.SectionReader
	typed := docbuffer.PipeReader{Marker: PipeMarker, Spelling: docbuffer.AsPython, DropsTypes: true}
	spell := func(body string) string { // Bytes appear as a Parquet tap spells them.
		text, numbers := typed.Read([]byte(body), nil, nil, 0)
		var buffers *docbuffer.Set
		var err error
		if sections.IsPending() {
			text, buffers, err = sections.Decode(text, 0, nil)
		}
		if err == nil {
			text, err = docbuffer.AppendSpelledText(nil, text, docbuffer.Union(buffers, numbers))
		}
		if err != nil {
			t.Fatalf("the body %.200q does not match its section: %v", body, err)
		}
		return string(text)
	}
	for output := bufio.NewReader(strings.NewReader(stdout)); ; {
		line, _ := output.ReadString('\n')
		if line == "" {
			return responses
		}
		if line == "\n" || strings.HasPrefix(line, runnerPrefix) {
			continue
		}
		if line[0] == docbuffer.SectionStart {
			if err := sections.Read([]byte(strings.TrimSuffix(line, "\n")), output); err != nil {
				t.Fatalf("the section %.200q is invalid: %v", line, err)
			}
			continue
		}
		if body, isShort := strings.CutPrefix(line, "+"); isShort {
			lastID++
			responses[lastID] = append(responses[lastID], "out "+spell(strings.TrimSuffix(body, "\n")), "done")
			continue
		}
		var r struct {
			ID                               int
			Body                             *string
			Error                            string
			Done, Drop, Poison, Retry, Split bool
		}
		if err := json.Unmarshal([]byte(line), &r); err != nil || len(r.Error) > 4<<10 {
			t.Fatalf("the response %.200q is invalid or too long: %v", line, err)
		}
		lastID = r.ID
		add := func(text string) { responses[r.ID] = append(responses[r.ID], text) }
		switch {
		case r.Body != nil:
			add("out " + spell(*r.Body))
		case r.Drop:
			add("drop")
		case r.Poison:
			add("poison " + r.Error)
		case r.Retry:
			add("retry " + r.Error)
		case r.Split:
			add("split " + r.Error)
		case r.Error != "":
			add("error " + r.Error)
		case !r.Done:
			add("heartbeat")
		}
		if r.Done {
			add("done")
		}
	}
}

func matches(pattern, text string) bool {
	return regexp.MustCompile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$").MatchString(text)
}
