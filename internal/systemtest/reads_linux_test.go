//go:build !portable

package systemtest

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/tier"
)

// readsProject makes a project whose roles read one thing of each kind, and also write a log and a cache. The function update
// prints the exit code and the messages of a run, and fails unless a run that succeeds leaves what a fresh run writes.
const readsProject = `set -e
mkdir -p project/models project/prompts elsewhere/site-packages; chmod -R a+rX .; OUTSIDE=$PWD/elsewhere
install_tiny() {
	rm -rf "$OUTSIDE"/site-packages/*; mkdir "$OUTSIDE/site-packages/tiny_lib-$1.dist-info"
	echo tiny.py,, >"$OUTSIDE/site-packages/tiny_lib-$1.dist-info/RECORD"; echo "VERSION = '$1'" >"$OUTSIDE/site-packages/tiny.py"
}
install_tiny 1.0; echo 1 >elsewhere/weights; cd project
for name in models/churn.bin prompts/ask.txt shell.txt node.txt README.md; do echo 1 >$name; done; echo '{"id":1}' >in.jsonl
cat >helper.py <<'END'
def prompt(name): return open("prompts/" + name + ".txt").read()
def optional(path):  # A host may have a Python that does not show tests for existence.
    try: return open(path).read()
    except OSError: return None
END
cat >score.py <<'END'
import os, subprocess, sys, time
import helper
sys.path.append("OUTSIDE/site-packages")
import tiny

def load(path):  # No audit hook sees either way.
    try:
        import pyarrow
    except ImportError:
        return subprocess.check_output(["cat", path], text=True)
    return pyarrow.memory_map(path).read().decode()

MODEL = load(os.path.join("models", "churn" + ".bin"))

def score(doc, field):
    os.environ.get("OPENAI_API_KEY"), os.environ.get("LANG"), os.environ.get("HOME"), dict(os.environ)
    cache = open("cache.json").read() if os.path.exists("cache.json") else ""
    with open("cache.json", "w") as new, open("calls.txt", "a") as log:
        print(cache, time.time(), file=new), print(doc, file=log)
    return {"model": MODEL, "prompt": helper.prompt("ask"), "weights": open("OUTSIDE/weights").read(),
            "tiny": tiny.VERSION, "mode": os.getenv("MODE"), "field": field,
            "prompts": sorted(os.listdir("prompts")), "extra": helper.optional("extra.txt")}
END
cat >tag.mjs <<'END'
import { appendFileSync, readFileSync } from "node:fs";
export default (doc) => {
  appendFileSync("seen.txt", "x");
  readFileSync("seen.txt");
  return { ...doc, node: readFileSync(["node", "txt"].join("."), "utf8") };
};
END
echo 'while read -r line; do echo "$line $(cat she??.txt)"; done' >suffix.sh
cat >p.yaml <<END
pipeline: p
project: .
graph: in -> score -> tag -> suffix -> out
roles:
  in:     {tap: {file: in.jsonl}}
  score:  {function: 'score.py:score', args: {field: '\${SORT_KEY}'}, procs: 1}
  tag:    {function: tag.mjs, procs: 1, interpreter: [$NODE]}
  suffix: {exec: [sh, suffix.sh]}
  out:    {sink: {file: '\${OUT:-out.txt}'}}
END
sed -i "s|OUTSIDE|$OUTSIDE|" score.py
printf 'cache.json\ncalls.txt\nseen.txt\n*.out\nout.txt\n' >.gitignore
export SORT_KEY=a MODE=fast OPENAI_API_KEY=one LANG=C.UTF-8 TERM=xterm UNUSED=1
update() {
	code=0; weir run p.yaml --data-dir ../state $ON "$@" 2>../log || code=$?
	echo "exit $code: $(grep 'weir: ' ../log | tr '\n' ' ')"
	[ $code != 0 ] || { OUT=fresh.out weir run p.yaml $ON 2>/dev/null && diff out.txt fresh.out; }
}
update
`

// A readChange is a shell command, and what weir must name afterwards. Nothing may start over if that is "".
type readChange struct{ command, named string }

var readChanges = []readChange{
	{"echo 2 >models/churn.bin", "models/churn.bin of role"},
	{"echo 2 >prompts/ask.txt", "prompts/ask.txt of role"},
	{"echo 2 >shell.txt", "shell.txt of role"},
	{"echo 2 >node.txt", "node.txt of role"},
	{"echo 2 >../elsewhere/weights", "elsewhere/weights of role score"},
	{"install_tiny 1.0.1", "package tiny of role score"},
	{"echo 1 >prompts/new.txt", "directory prompts of role score"},
	{"echo 1 >extra.txt", "extra.txt of role score"},
	{"SORT_KEY=b", "variable SORT_KEY of role score"},
	{"MODE=exact", "variable MODE of role score"},

	{"echo 2 >README.md; echo {} >try.ipynb; touch models/churn.bin", ""},
	{"sed s/in.jsonl/README.md/ p.yaml >other.yaml; OUT=other.out weir run other.yaml 2>/dev/null", ""},
	{`echo '{"id":2}' >>in.jsonl`, ""}, // The functions write their log and their caches again.
	{"unset LANG TERM UNUSED; OPENAI_API_KEY=two", ""},
}

// TestReadsCountAsCode changes one thing at a time.
func TestReadsCountAsCode(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3", "node")
	node, _ := exec.LookPath("node") // tier.Need has found it.
	t.Run("local", func(t *testing.T) {
		parallelUnlessMeasuring(t)
		checkReadChanges(t, "NODE="+node+" ON=\n"+readsProject, readChanges, func(script string) *exec.Cmd {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
			cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "XDG_CACHE_HOME="+t.TempDir())
			return cmd
		})
	})
	t.Run("on a host", func(t *testing.T) {
		parallelWithNodes(t, 2)
		weir, err := exec.LookPath("weir")
		if err != nil {
			t.Fatal(err)
		}
		l := newSSHLab(t, weir)
		l.sh("cp -L '" + node + `' "$LAB/node"`) // The lab's user may be unable to reach the original.
		var changes []readChange
		for _, c := range readChanges {
			if strings.HasPrefix(c.command, "MODE=") { // A host does not inherit the caller's variables.
				c.named = ""
			}
			changes = append(changes, c)
		}
		project := readsProject
		for _, name := range []string{"cache.json", "calls.txt", "seen.txt"} { // A host rejects files in the working directory.
			project = strings.ReplaceAll(project, `"`+name+`"`, `"`+l.path("a", name)+`"`)
		}
		checkReadChanges(t, "NODE="+l.path("node")+" ON=--on=a\nmkdir work; cd work\n"+project, changes, l.userCommand)
	})
}

func checkReadChanges(t *testing.T, script string, changes []readChange, command func(script string) *exec.Cmd) {
	for _, c := range changes {
		if script += c.command + "\n"; c.named != "" {
			script += "update\n"
		}
		script += "update --update\n"
	}
	output, err := command(script + "update\n").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	lines := strings.Split(string(output), "\n")
	expect := func(after string, parts ...string) {
		for _, part := range parts {
			if !strings.Contains(lines[0], part) || strings.Contains(lines[0], "warning") {
				t.Errorf("after %s: got %q, want %q and no warning", after, lines[0], part)
			}
		}
		lines = lines[1:]
	}
	expect("the first run", "exit 0")
	for _, c := range changes {
		switch {
		case c.named != "":
			expect(c.command, "exit 78", c.named, "--update", "--keep-results")
			expect(c.command, "exit 0", "starting over", c.named)
		case !strings.HasSuffix(c.command, "in.jsonl"):
			expect(c.command, "exit 0", "nothing to do")
		default:
			expect(c.command, "exit 0", "resuming")
		}
	}
	expect("the last run", "exit 0", "nothing to do")
}
