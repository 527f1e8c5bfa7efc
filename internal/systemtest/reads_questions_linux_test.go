//go:build !portable

package systemtest

import (
	"os"
	"os/exec"
	"testing"

	"weir/internal/servertest"
	"weir/internal/tier"
)

// questionsProject makes a folder whose roles ask one question of each kind that readsProject lacks. Each role has a file of its
// own for each, so that a message shows which role has asked.
const questionsProject = `set -e
mkdir -p project elsewhere/native-dir; OUTSIDE=$PWD/elsewhere; cd project
for name in fork spawn forkserver native native-dir/part argument; do echo 1 >"$OUTSIDE/$name"; done
make_database() { rm -f "$OUTSIDE/my db"; python3 -c "import sqlite3; sqlite3.connect('$OUTSIDE/my db').execute('create table t as select $1')"; }
LIKE_CYTHON='class Compiled:
    __code__ = compile("", "loader.pyx", "exec")
    def __call__(self, path): return 0
load = Compiled()'
install_python() { # VENV CONTENT
	[ -d "$1" ] || python3 -m venv --without-pip "$1"
	site=$(echo "$1"/lib/*/site-packages); mkdir -p "$site/tiny-1.0.dist-info"
	echo "RESULT = '$2'" >"$site/tiny.py"; echo "$LIKE_CYTHON" >"$site/loader.py"
	printf 'tiny.py,sha256=%s,1\n../../../bin/tiny,sha256=%s,1\n' "$2" "$(basename "$1")" >"$site/tiny-1.0.dist-info/RECORD"
}
install_node() { # DIRECTORY CONTENT
	mkdir -p "node_modules/.pnpm/$1/node_modules/m"; ln -sfn ".pnpm/$1/node_modules/m" node_modules/m
	echo '{"version": "1.0.0"}' >node_modules/m/package.json; echo "module.exports = $2 + 0 * !process.env.OF_LIBRARY" >node_modules/m/index.js
}
make_database 1; install_python .venv old; install_node first 1
mkdir shop py-models js-models sh-models v1 v2; ln -s v1 current
for name in py-models/1 js-models/1 sh-models/1 v1/config README.md notes.txt shop/README.md shop/prompt.md .token; do echo 1 >$name; done
echo 2 >v2/config; touch -r v1/config v2/config; echo '{"id":1}' >in.jsonl; : >shop/__init__.py
printf 'PY_ENV=1\nJS_ENV=1\nSH_ENV=1\nUNUSED=1\nMY_TOKEN=1\n' >.env
cat >shop/score.py <<'END'
import ctypes, glob, multiprocessing, os, pathlib, sqlite3, subprocess
import loader, tiny

OUTSIDE = os.environ["OUTSIDE"]
os.environ.update(line.strip().split("=") for line in open(".env"))

def read(path):
    return open(path).read()

def read_in_child(method):
    with multiprocessing.get_context(method).Pool(1) as pool:
        return pool.apply(read, [f"{OUTSIDE}/{method}"])

def read_if_present(path):
    try:
        return read(path)
    except OSError:
        return None

def score(doc):
    os.environ["MY_TOKEN"], os.listdir(), loader.load(f"{OUTSIDE}/native-dir")
    if not os.path.exists(f"cache-{doc['id']}"):
        open(f"cache-{doc['id']}", "w").close()
    # Other processes open these while the function runs.
    os.system("cat README.md shop/README.md other.jsonl >/dev/null")
    return {
        "children": [read_in_child(method) for method in ("fork", "spawn", "forkserver")],
        "native": os.read(ctypes.CDLL(None).open(f"{OUTSIDE}/native".encode(), 0), 9).decode(),
        "argument": subprocess.check_output(["cat", f"{OUTSIDE}/argument"], text=True),
        "database": sqlite3.connect(f"file:{OUTSIDE}/my%20db?mode=ro", uri=True).execute("select * from t").fetchone(),
        "optional": [os.path.exists("py-tested"), pathlib.Path("py-path").is_file(), read_if_present("py-opened")],
        "model": max(glob.glob("py-models/*")), "config": read("current/config"), "prompt": read("shop/prompt.md"),
        "tiny": tiny.RESULT, "env": os.environ["PY_ENV"],
    }
END
cat >tag.mjs <<'END'
import { existsSync } from "node:fs";
import { readdir } from "node:fs/promises";
import m from "m";
process.loadEnvFile();
export default async (doc) => {
  process.env.COPIES = String([{ ...process.env }, structuredClone(process.env)].length);
  const { JS_MODE: mode, JS_ENV: env } = process.env;
  return { ...doc, js: [m, mode, env, existsSync("js-tested"), await readdir("js-models")] };
};
END
echo 'for model in sh-models/*; do read -r last <$model; done; . ./.env; echo "$(cat) $model $SH_ENV $IN_SCRIPT"' >suffix.sh
for role in "py {function: 'shop.score:score', procs: 1}" 'js {function: tag.mjs, procs: 1}' 'sh {sh: "sh suffix.sh $SH_MODE .token | sed s/^/$SH_MODE/", mode: each}'; do
	printf '%s\n' "pipeline: p" "graph: in -> work -> out" roles: "  in: {tap: {file: in.jsonl}}" "  work: ${role#* }" \
		"  out: {sink: {file: 'out/\${OUT:-out.txt}'}}" >"${role%% *}.yaml"
done
sed s/in.jsonl/other.jsonl/ js.yaml >other.yaml; echo 1 >other.jsonl
unset VIRTUAL_ENV CONDA_PREFIX; export OUTSIDE JS_MODE=1 SH_MODE=1 IN_SCRIPT=1 OF_LIBRARY=1 COPIED=1
update() {
	code=0; weir run $LANGUAGE_FILE --data-dir ../state "$@" 2>../log || code=$?
	echo "exit $code: $(grep 'weir: ' ../log | tr '\n' ' ')"
	[ $code != 0 ] || grep -q 'nothing to do' ../log || { OUT=../../fresh.out weir run $LANGUAGE_FILE 2>/dev/null && diff out/out.txt ../fresh.out; }
}
update
`

// TestQuestionsAreAskedAgain changes one answer at a time.
func TestQuestionsAreAskedAgain(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3", "node")
	noChange := readChange{"COPIED=2 OF_LIBRARY=2; sed -i 's/UNUSED=1/UNUSED=2/; s/TOKEN=1/TOKEN=2/' .env; echo 2 >.token; echo 2 >README.md", ""}
	for file, changes := range map[string][]readChange{
		"py.yaml": {
			noChange,
			{"echo 2 >shop/README.md; echo 2 >other.jsonl; mkdir empty; echo 1 >run.log; rm -r .venv; install_python .venv old", ""},
			{"echo 2 >py-models/2", "directory py-models of role"},
			{"echo 2 >shop/prompt.md", "shop/prompt.md of role"},
			{"touch py-tested", "py-tested"},
			{"touch py-path", "py-path"},
			{"touch py-opened", "py-opened"},
			{"ln -sfn v2 current", "current/config of role"},
			{"make_database 2", "my db of role"},
			{"echo 2 >$OUTSIDE/fork", "elsewhere/fork of role"},
			{"echo 2 >$OUTSIDE/spawn", "elsewhere/spawn of role"},
			{"echo 2 >$OUTSIDE/forkserver", "elsewhere/forkserver of role"},
			{"echo 2 >$OUTSIDE/native", "elsewhere/native of role"},
			{"echo 2 >$OUTSIDE/native-dir/part", "native-dir/part of role"},
			{"echo 2 >$OUTSIDE/argument", "elsewhere/argument of role"},
			{"sed -i s/PY_ENV=1/PY_ENV=2/ .env", "variable PY_ENV in .env of role"},
			{"install_python .venv newer", "package tiny of role"},
			{"install_python ../same newer; export VIRTUAL_ENV=$PWD/../same PATH=$PWD/../same/bin:$PATH", ""},
			{"install_python ../other other; export VIRTUAL_ENV=$PWD/../other PATH=$PWD/../other/bin:$PATH", "package tiny of role"},
		},
		"js.yaml": {
			noChange,
			{"install_node again 1; touch more.txt", ""},
			{"echo 2 >js-models/2", "directory js-models of role"},
			{"touch js-tested", "js-tested of role"},
			{"install_node second 2", "package m of role"},
			{"JS_MODE=2", "variable JS_MODE of role"},
			{"sed -i s/JS_ENV=1/JS_ENV=2/ .env", "variable JS_ENV in .env of role"},
		},
		"sh.yaml": {
			noChange,
			{"touch more.txt", ""},
			{"echo 2 >sh-models/2", "directory sh-models of role"},
			{"SH_MODE=2", "variable SH_MODE of role"},
			{"IN_SCRIPT=2", "variable IN_SCRIPT of role"},
			{"sed -i s/SH_ENV=1/SH_ENV=2/ .env", "variable SH_ENV in .env of role"},
		},
	} {
		t.Run(file, func(t *testing.T) {
			parallelUnlessMeasuring(t)
			checkReadChanges(t, "LANGUAGE_FILE="+file+"\n"+questionsProject, changes, func(script string) *exec.Cmd {
				cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
				cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "XDG_CACHE_HOME="+t.TempDir())
				return cmd
			})
		})
	}
}

func TestLookupTableIsAskedAgain(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	const project = `set -e; mkdir project; cd project; echo '{"id":1}' >in.jsonl
printf '%s\n' 'pipeline: p' 'graph: in -> add -> out' roles: '  in: {tap: {file: in.jsonl}}' \
	'  add: {lookup: {postgres: {url: "${URL}", table: rates}, key: .id, into: row}}' '  out: {sink: {file: "${OUT:-out.txt}"}}' >p.yaml
store() {
	printf '%s\n' 'pipeline: store' 'graph: in -> out' roles: '  in: {tap: stdin}' \
		'  out: {sink: {postgres: {url: "${URL}", table: rates, columns: {id: json:id, rate: json:rate}, upsert: [id]}}}' >../store.yaml
	echo "$1" | weir run ../store.yaml 2>../log || { cat ../log; exit 1; }
}
update() {
	code=0; weir run p.yaml --data-dir ../state "$@" 2>../log || code=$?
	echo "exit $code: $(grep 'weir: ' ../log | tr '\n' ' ')"
	[ $code != 0 ] || { OUT=../fresh.out weir run p.yaml 2>/dev/null && diff out.txt ../fresh.out; }
}
store '{"id":1,"rate":1}'; update
`
	changes := []readChange{{`store '{"id":1,"rate":1}'`, ""}, {`store '{"id":1,"rate":2}'`, "table rates of role add"}}
	checkReadChanges(t, project, changes, func(script string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
		cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "URL="+servertest.Postgres(t).URL())
		return cmd
	})
}
