package function

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/tier"
)

const runnerPrefix = `{"runner":`

type runnerMessage struct{ Runner, Interpreter, Version, Error string }

func messagesOf(t *testing.T, stdout string) (messages []runnerMessage) {
	for line := range strings.Lines(stdout) {
		if strings.HasPrefix(line, runnerPrefix) {
			var message runnerMessage
			if err := json.Unmarshal([]byte(line), &message); err != nil || len(message.Error) > 4<<10 {
				t.Fatalf("the message %.200q is invalid or too long: %v", line, err)
			}
			messages = append(messages, message)
		}
	}
	return messages
}

// eventsOf returns the steps that the runner has reported, as in "started ready closed".
func eventsOf(t *testing.T, stdout string) string {
	var events []string
	for _, message := range messagesOf(t, stdout) {
		events = append(events, message.Runner)
	}
	return strings.Join(events, " ")
}

func failureOf(t *testing.T, stdout string) (failure string) {
	for _, message := range messagesOf(t, stdout) {
		failure += message.Error
	}
	return failure
}

func TestLifecycle(t *testing.T) {
	const (
		pyFunction = "def f(d): pass\n"
		jsFunction = "export const f = () => {};\n"
		succeeds   = "started ready closed"
		failsLoad  = "started failed"
		failsClose = "started ready failed"
	)
	for _, c := range []struct {
		file, source    string
		events, failure string
		exitCode        int
		stderr          string
	}{
		{"plain.py", pyFunction, succeeds, "", 0, ""},
		{"plain.mjs", jsFunction, succeeds, "", 0, ""},
		{"key.py", "{}['API_KEY']", failsLoad, "Traceback*key.py*KeyError: 'API_KEY'", 1, ""},
		{"key.mjs", "throw new Error('no key')", failsLoad, "Error: no key*key.mjs:1*", 1, ""},
		{"missing.py", "import no_such", failsLoad, "*No module named 'no_such'*", ExitNotLoadable, ""},
		{"missing.mjs", "import 'no-such'", failsLoad, "*Cannot find package 'no-such'*", ExitNotLoadable, ""},
		{"build.py", "class f:\n def __init__(self): 1/0\n async def __call__(self, d): pass", failsLoad, "*ZeroDivisionError*", 1, ""},
		{"exit.py", "raise SystemExit('set API_KEY')", failsLoad, "*exit.py*SystemExit: set API_KEY", 1, ""},
		{"exit0.py", "raise SystemExit", failsLoad, "*SystemExit", 1, ""},
		{"exit75.py", "raise SystemExit(75)", failsLoad, "*SystemExit: 75", 75, ""},
		{"exit0.mjs", "process.exit(0)", failsLoad, "*process.exit(0)*exit0.mjs:1*", 1, ""},
		{"exit75.mjs", "process.exit(75)", failsLoad, "*process.exit(75)*", 75, ""},
		{"callback.mjs", "await new Promise(() => setTimeout(() => { throw new Error('refused') }))", failsLoad, "Error: refused*", 1, ""},
		{"stuck.mjs", "await new Promise(() => {})", failsLoad, "*nothing can settle", 1, ""},
		{"close.py", "class f:\n def __call__(self, d): pass\n async def close(self): raise OSError('full')\n" +
			"def close(): print('second', file=__import__('sys').stderr)", failsClose, "Traceback*close.py*OSError: full", 1, "second\n"},
		{"close.mjs", jsFunction + "f.close = async () => { throw new Error('full') }; export const close = () => console.error('second')",
			failsClose, "Error: full*close.mjs:2*", 1, "second\n"},
		{"close3.py", pyFunction + "def close(): raise SystemExit(3)", failsClose, "*SystemExit: 3", 1, ""},
		{"close3.mjs", jsFunction + "export const close = () => process.exit(3)", failsClose, "*process.exit(3)*", 1, ""},
		{"thread.py", pyFunction + "import os, threading\ndef close(): threading.Timer(0.3, os.write, [2, b'late']).start()",
			succeeds, "", 0, "late"},
		{"pool.py", pyFunction + "import concurrent.futures as c\npool = c.ThreadPoolExecutor()\npool.submit(int)", succeeds, "", 0, ""},
	} {
		t.Run(c.file, func(t *testing.T) {
			t.Parallel()
			dir := writeFiles(t, map[string]string{c.file: c.source})
			stdout, stderr, code := runRunner(t, dir, Settings{File: c.file, Name: "f"}, "")
			if events, failure := eventsOf(t, stdout), failureOf(t, stdout); events != c.events || !matches(c.failure, failure) {
				t.Fatalf("the runner reported %q with %q, want %q with %q", events, failure, c.events, c.failure)
			}
			if code != c.exitCode || stderr != c.stderr {
				t.Errorf("exit code %d and stderr %q, want %d and %q", code, stderr, c.exitCode, c.stderr)
			}
			started := messagesOf(t, stdout)[0]
			hasVersion := matches("Python 3.*", started.Version) || matches("Node.js *.*", started.Version)
			if !strings.HasPrefix(stdout, "\n"+runnerPrefix) || !filepath.IsAbs(started.Interpreter) || !hasVersion {
				t.Errorf("the output is %q, want a newline and then the interpreter's path and version", stdout)
			}
		})
	}
}

func TestOldInterpreterIsNamed(t *testing.T) {
	// The interpreters that a machine has are rarely old, so a module that they load first makes them look old.
	dir := writeFiles(t, map[string]string{
		"sitecustomize.py": "import sys; sys.version_info = (3, 8, 0)",
		"old.cjs":          "Object.defineProperty(process.versions, 'node', {value: '24.0.0'})",
	})
	for file, interpreter := range map[string][]string{
		"f.py":  {"env", "PYTHONPATH=" + dir, "python3"},
		"f.mjs": {"node", "--require", "./old.cjs"},
	} {
		stdout, _, code := runCommand(t, runnerCommand(t, dir, Settings{File: file}, interpreter...), "")
		isNamed := matches("* is too old: a function needs *", failureOf(t, stdout))
		if code != ExitNotLoadable || eventsOf(t, stdout) != "started failed" || !isNamed {
			t.Errorf("%s: exit code %d and output %q, want 78 and a report that the interpreter is too old", file, code, stdout)
		}
	}
}

func TestEndlessThreadsDoNotPreventExit(t *testing.T) {
	tier.Slow(t) // The runner waits for 10 s.
	t.Parallel()
	dir := writeFiles(t, map[string]string{"f.py": `
import atexit, concurrent.futures, sqlite3, threading
log, database = open("log", "w"), sqlite3.connect(":memory:")
atexit.register(lambda: log.write(database.execute("select 'atexit'").fetchone()[0]))
threading.Thread(target=threading.Event().wait, name="refresh").start()
pool = concurrent.futures.ThreadPoolExecutor(thread_name_prefix="upload")
pool.submit(threading.Event().wait)
def f(d): pass`})
	stdout, stderr, code := runRunner(t, dir, Settings{File: "f.py", Name: "f"}, "")
	log, _ := os.ReadFile(filepath.Join(dir, "log"))
	if code != 0 || eventsOf(t, stdout) != "started ready closed" || !matches("*refresh, upload_0*", stderr) || string(log) != "atexit" {
		t.Errorf("exit code %d, output %q, stderr %q and log %q, want 0, the threads' names and a flushed log", code, stdout, stderr, log)
	}
}

// A dialogue is a runner to which a test sends requests one by one.
type dialogue struct {
	t      *testing.T
	cmd    *exec.Cmd
	input  io.WriteCloser
	output *bufio.Reader
	stdout string // all that has been read
	stderr strings.Builder
}

func startDialogue(t *testing.T, cmd *exec.Cmd) *dialogue {
	d := &dialogue{t: t, cmd: cmd}
	d.input, _ = cmd.StdinPipe() // Start reports a failure.
	output, _ := cmd.StdoutPipe()
	d.output, cmd.Stderr = bufio.NewReader(output), &d.stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	d.await(`"ready"`)
	return d
}

func (d *dialogue) send(id int, body string) {
	fmt.Fprintf(d.input, `{"id":%d,"attempt":1,"body":%q}`+"\n", id, body)
}

// await reads until the output contains text.
func (d *dialogue) await(text string) {
	for !strings.Contains(d.stdout, text) {
		line, err := d.output.ReadString('\n')
		if d.stdout += line; err != nil {
			d.t.Fatalf("the runner ended with %v and stderr %q after %q, want %q", d.cmd.Wait(), &d.stderr, d.stdout, text)
		}
	}
}

// finish ends the input, and expects a clean exit.
func (d *dialogue) finish() {
	d.input.Close()
	d.await(`"closed"`)
	if err := d.cmd.Wait(); err != nil {
		d.t.Errorf("the runner ended with %v and stderr %q", err, &d.stderr)
	}
}

func TestCancel(t *testing.T) {
	for _, suffix := range []string{"py", "mjs"} {
		t.Run(suffix, func(t *testing.T) {
			t.Parallel()
			d := startDialogue(t, runnerCommand(t, "", Settings{File: "testdata/overdue." + suffix, Name: "call", RecordMax: 1024}))
			overdue := []string{`"ignore"`, `"obey"`, `"raise"`, "\"return\"\n\"second line\"", `"thread"`}
			for i, body := range overdue {
				d.send(i+1, body)
			}
			d.send(10, `10`)
			d.await(`"id":10,"body"`)
			for _, id := range []int{1, 2, 3, 4, 5, 5, 10, 99} {
				fmt.Fprintf(d.input, `{"cancel":%d}`+"\n", id)
			}
			d.await(`{"id":5,"error":"cancelled"}`)
			d.send(11, `"own"`)
			d.send(12, `"report"`)
			d.finish()

			responses := describeResponses(t, d.stdout)
			responses[1] = responses[1][1:] // The announcement of concurrent calls.
			for id, want := range map[int]string{
				1: "error cancelled", 2: "error cancelled", 3: "error cancelled", 4: "error cancelled", 5: "error cancelled",
				10: "*out 10 | done", 11: "error *Error*", 12: `*out ["ignore","obey","raise","return","thread"] | done`, 99: "",
			} {
				if got := strings.Join(responses[id], " | "); !matches(want, got) {
					t.Errorf("request %d got %q, want %q", id, got, want)
				}
			}
		})
	}
}
