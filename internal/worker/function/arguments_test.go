package function

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"weir/internal/tier"
)

func TestArguments(t *testing.T) {
	tier.Slow(t)
	const (
		path      = `"path":"/in/ä.png"`
		directory = `"body":"1","directory":"/out"`

		passOn      = "import functools\n@lambda f: functools.wraps(f)(lambda *a: f(*a))\n"
		supply      = "import functools\n@lambda f: functools.wraps(f)(lambda *a: f(*a, c=0))\n"
		passOnAsync = "import functools\ndef log(f):\n async def call(*a): return await f(*a)\n return functools.wraps(f)(call)\n@log\n"
	)
	for _, c := range []struct {
		file, source    string
		args, variables string
		request         string // its members besides id and attempt; the default is the body 1
		want            string // in the notation of exchange, or "cannot load" and the error
	}{
		{file: "keywords.py", source: "def f(d, a, *, b, c=3): return [d, a, b, c]", args: `{"a":"007","b":[null,1.5]}`,
			want: `out [1,"007",[null,1.5],3] | done`},
		{file: "class.py", source: "class f:\n def __init__(self, a=0): self.a = a\n def __call__(self, d, c): return [self.a, c.attempt]",
			args: `{"a":"5"}`, variables: "a", want: `out [5,1] | done`},
		{file: "types.py", source: "from typing import Optional\n" +
			"def f(d, a: int, b=0.5, c=True, e: 'float | None' = None, g: Optional[int] = None, h='', i=0, **k): return [a, b, c, e, g, h, i, k]",
			args: `{"a":"007","b":"1","c":"False","e":"2","g":"3","h":"4","i":"5","j":"6"}`, variables: "a b c e g h j",
			want: `out [7,1.0,false,2.0,3,"4","5",{"j":"6"}] | done`},
		{file: "cached.py", source: "import functools\n@functools.lru_cache\ndef f(d, a=True): return a", args: `{"a":"false"}`, variables: "a",
			want: `out false | done`},
		{file: "wrapped.py", source: "import functools\n@lambda f: functools.wraps(f)(lambda d, **k: f(d, **k))\ndef f(d, a: int): return a",
			args: `{"a":"2"}`, variables: "a", want: `out 2 | done`},
		{file: "subclass.py", source: "class Base:\n def __init__(self, a=0): self.a = a\n def __call__(self, d): return self.a\n" +
			"class f(Base):\n def __init__(self, **k): super().__init__(**k)", args: `{"a":"2"}`, variables: "a", want: `out 2 | done`},
		{file: "wrong_type.py", source: "def f(d, a=1): pass", args: `{"a":"secret"}`, variables: "a",
			want: "cannot load f takes a as int, but its variable is not one"},
		{file: "unknown.py", source: "def f(d, limit=1): pass", args: `{"limt":1}`, want: "cannot load args do not fit f: *'limt'*"},
		{file: "unknown_in_class.py", source: "class f:\n def __call__(self, d): pass", args: `{"a":1}`, want: "cannot load args do not fit f*"},
		{file: "document.py", source: "def f(d): pass", args: `{"d":1}`, want: "cannot load args do not fit f: *'d'*"},
		{file: "missing.py", source: "def f(d, limit, context): pass", want: "cannot load *give limit a value under args"},
		{file: "missing_keyword.py", source: "def f(d, *, limit): pass", want: "cannot load *give limit a value under args"},
		{file: "missing_flag.py", source: "def f(d, strict: bool): pass", want: "cannot load *give strict a value under args"},
		{file: "missing_text.py", source: "def f(d, context: str): pass", want: "cannot load *give context a value under args"},
		{file: "missing_decorated.py", source: passOn + "def f(d, strict: bool): pass", want: "error *missing 1 required*'strict'"},
		{file: "context_last.py", source: "def f(d, a, c): return [a, c.attempt]", args: `{"a":2}`, want: `out [2,1] | done`},
		{file: "context_first.py", source: "def f(d, c, a): return [a, c.attempt]", args: `{"a":2}`, want: `out [2,1] | done`},
		{file: "decorated.py", source: passOn + "def f(d, c): return c.attempt", want: `out 1 | done`},
		{file: "decorated_async.py", source: passOnAsync + "async def f(d, c): return c.attempt", want: `out 1 | done`},
		{file: "decorated_error.py", source: supply + "def f(d, c): (lambda: f.__wrapped__(d))()", want: "error *missing 1 required*"},
		{file: "args.mjs", source: "export const f = (d, { args } = {}) => args", args: `{"a":"5","b":12345678901234567890}`, variables: "a",
			want: `out {"a":"5","b":12345678901234567890} | done`},
		{file: "no_args.mjs", source: "export const f = (d, { args }) => args", want: `out {} | done`},

		{file: "path.py", source: "def f(source): return {'name': source}", request: path, want: `out {"name":"/in/ä.png"} | done`},
		{file: "path.mjs", source: "export const f = (name) => ({ name })", request: path, want: `out {"name":"/in/ä.png"} | done`},
		{file: "files.py", source: "def f(d, directory, a, c): raise OSError(f'{d} {directory} {a} {c.attempt}')", args: `{"a":2}`,
			request: path + `,"directory":"/out"`, want: "error */in/ä.png /out 2 1"},
		{file: "files.mjs", source: "export function f(d, directory, c) { throw new Error(`${d} ${directory} ${c.attempt}`) }",
			request: path + `,"directory":"/out"`, want: "error */in/ä.png /out 1*"},
		{file: "ignored.py", source: "def f(d, directory): return {'image': object()}", request: directory, want: "done"},
		{file: "ignored.mjs", source: "export const f = (d, directory) => new Error()", request: directory, want: "done"},
		{file: "no_directory.py", source: "def f(d): pass", request: directory, want: "cannot load f must take a document and a directory*"},
	} {
		t.Run(c.file, func(t *testing.T) {
			t.Parallel()
			settings := Settings{File: c.file, Name: "f", RecordMax: 1024, Args: c.args, VariableArgs: strings.Fields(c.variables),
				OutputFiles: strings.Contains(c.request, "directory")}
			request := fmt.Sprintf(`{"id":1,"attempt":1,%s}`+"\n", cmp.Or(c.request, `"body":"1"`))
			stdout, stderr, code := runRunner(t, writeFiles(t, map[string]string{c.file: c.source}), settings, request)
			got := strings.ReplaceAll(strings.Join(describeResponses(t, stdout)[1], " | "), "heartbeat | ", "")
			if code == ExitNotLoadable {
				got = "cannot load " + failureOf(t, stdout)
			}
			if !matches(c.want, got) {
				t.Errorf("got %q and stderr %q, want %q", got, stderr, c.want)
			}
		})
	}
}

func TestLargestVariableFitsTheLimitOfLinux(t *testing.T) {
	const maxVariableBytes, pathBytes = 128 << 10, 4 << 10
	settings := Settings{File: strings.Repeat("a", pathBytes), Args: strings.Repeat("<", MaxArgsBytes), MissingFileHint: ShippedFileHint,
		VariableArgs: []string{strings.Repeat("<", MaxArgsBytes)}, ProjectDir: strings.Repeat("a", pathBytes)}
	for _, language := range []*Language{python, javaScript} {
		_, env := language.Command(nil, settings)
		for _, variable := range env {
			if len(variable) >= maxVariableBytes {
				t.Errorf("%.20s for %s has %d bytes, want fewer than %d", variable, language.Interpreter, len(variable), maxVariableBytes)
			}
		}
	}
}

func TestThreads(t *testing.T) {
	const source = `
import sys, threading
together = threading.Barrier(3)
def f(d):
    if d == 0: sys.exit(75)
    together.wait()
    return threading.current_thread().name
async def g(d): pass
`
	dir := writeFiles(t, map[string]string{"f.py": source})
	settings := Settings{File: "f.py", Name: "f", RecordMax: 1024, Threads: 3}
	var requests strings.Builder
	for id := 1; id <= 6; id++ {
		fmt.Fprintf(&requests, `{"id":%d,"attempt":1,"body":"1"}`+"\n", id)
	}
	stdout, stderr, code := runRunner(t, dir, settings, requests.String())
	for _, thread := range []string{"weir_0", "weir_1", "weir_2"} {
		if code != 0 || strings.Count(stdout, thread) != 2 || !strings.HasSuffix(stdout, `"closed"}`+"\n") {
			t.Fatalf("exit code %d and output %q, want two calls on each of three threads, and then the close", code, stdout+stderr)
		}
	}

	// One call waits forever, and must not delay the exit that another asks for.
	if _, _, code := runRunner(t, dir, settings, `{"id":1,"attempt":1,"body":"1"}`+"\n"+`{"id":2,"attempt":1,"body":"0"}`+"\n"); code != 75 {
		t.Errorf("exit code %d after sys.exit on a thread, want 75", code)
	}

	settings.Name = "g"
	if stdout, _, code := runRunner(t, dir, settings, ""); code != ExitNotLoadable || !matches("g is async*", failureOf(t, stdout)) {
		t.Errorf("exit code %d and output %q, want an async function to be rejected", code, stdout)
	}
}
