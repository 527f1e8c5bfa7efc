package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"weir/internal/plan/rerun"
	"weir/internal/tier"
)

// stopAfterEnv makes weir stop after an action of its session. The value is "kill" or "error", a space, and the action.
const stopAfterEnv = "STOP_AFTER_ACTION"

const stopNotice = "stopping after the action"

func installStopAfterAction() {
	way, last, _ := strings.Cut(os.Getenv(stopAfterEnv), " ")
	afterAction = func(action rerun.Action) error {
		if string(action) != last {
			return nil
		}
		fmt.Println(stopNotice)
		if way == "kill" {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
		return errors.New("planted error")
	}
}

// TestStopAfterEachAction stops a run after each kind of action. The next run must then leave the same files as without the stop.
func TestStopAfterEachAction(t *testing.T) {
	tier.In(t, tier.Gate)
	tier.Need(t, "sqlite3")
	const (
		prelude = `set -e; mkdir project; cd project; mkdir in out; export X=old
echo '{"n":1}' >in/a.jsonl; echo '{"n":2}' >in/b.jsonl; echo '{"n":3}' >in/c.jsonl
printf 'pipeline: p\ngraph: in -> mid -> out\nroles: {in: {tap: {%s}}, mid: {%s}, out: {%s}}\n' "$1" "$2" "$3" >p.yaml
run() { weir run p.yaml --data-dir ../d "$@"; }
`
		listing = `
[ ! -e o.db ] || sqlite3 o.db 'SELECT n FROM t ORDER BY n' >out/rows
echo listing; find out -type f ! -path '*/.*' | sort | xargs cksum`

		glob     = "glob: 'in/*.jsonl'"
		step     = `jq: '{n, x: "${X}"}'`
		oneFile  = "sink: {file: out/o.jsonl}, order: source"
		ownFiles = "sink: {file: 'out/{input}.jsonl'}"
		failing  = `jq: 'if "${X}" == "bad" or "${X}" == "old" and .n == 3 then error else . end'`
	)
	for _, c := range []struct {
		name, tap, role, sink string
		before, stopped, next string // scripts; next is the same as stopped unless it is set
		actions               []rerun.Action
	}{
		{"edit", glob, step, oneFile, "run; X=new", "run", "", []rerun.Action{
			rerun.LoadFunctions, rerun.LockOutputs, rerun.SavePublishedProgress, rerun.BeginReset, rerun.ResetOffsets, rerun.ResetFiles,
			rerun.DiscardUnpublished, rerun.MarkOutputsObsolete, rerun.FinishReset, rerun.CheckNodes, rerun.PrepareStaging, rerun.BeginRun, rerun.Publish}},
		// A plain run would start over for the edit. With --resume, only the stored marker completes the reset.
		{"in place", glob, step, "sink: {file: out/o.jsonl, append: true}, order: source", "run; X=new", "run --from-start", "run --resume", []rerun.Action{
			rerun.BeginReset, rerun.ResetFiles, rerun.FinishReset}},
		{"first run", glob, step, "sink: {file: out/o.parquet}, order: source", "", "run", "", []rerun.Action{rerun.SavePending, rerun.BeginRun}},
		{"single files", glob + ", deleted: drop", step, ownFiles, "run; rm in/a.jsonl out/b.jsonl; X=new", "run --redo-file in/c.jsonl --keep-results mid", "",
			[]rerun.Action{rerun.RedoNamedFiles, rerun.RestartUnfinishedFiles, rerun.SettleDeletedInputs, rerun.RedoMissingOutputs}},
		{"history", glob + ", deleted: keep", step, ownFiles, "run; rm in/a.jsonl; X=new", "run", "", []rerun.Action{rerun.DropLettersOfPresentFiles}},
		{"replay", glob, failing, oneFile, "! run; X=new", "run --replay-dead", "", []rerun.Action{rerun.SelectDeadLetters}},
		{"replay by file", glob, failing, ownFiles, "! run; X=new", "run --replay-dead", "", []rerun.Action{rerun.RedoReplayedFiles}},
		{"all failed", glob, failing, oneFile, "X=good; run; X=bad", "run", "X=new; run --update", []rerun.Action{rerun.RecordAllFailed}},
		{"retry", glob, "sh: '! ls ../bro?en >/dev/null 2>&1 && cat', mode: each, attempts: 1", ownFiles,
			`run; : >../broken; echo '{"n":5}' >in/b.jsonl; ! run; rm ../broken`, "run", "", []rerun.Action{rerun.RetryInputs}},
		{"responses", glob, `sh: 'sed s/n/$X/', env: {X: '${X}'}, mode: each, remember: true`, oneFile, "run; X=new", "run", "", []rerun.Action{rerun.UpdateResponses}},
		{"upsert", glob, step, "sink: {sqlite: {file: o.db, table: t, columns: {n: 'json:n'}, upsert: [n]}}",
			`run; echo '{"n":5}' >in/b.jsonl`, "run --from-start", "", []rerun.Action{rerun.MarkReplacedLetters}},
		{"open window", "file: in/a.jsonl, follow: true, until: end", "aggregate: {window: {size: 1m, time: .n}, into: {lines: count}}", oneFile,
			"run; rm in/a.jsonl; mv in/b.jsonl in/a.jsonl", "run --from-start", "", []rerun.Action{rerun.FlushState}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			run := func(stop string) (log, files string) {
				script := fmt.Sprintf("%s%s\n(export %s=\"$4\"; %s) || { %s; }%s", prelude, c.before, stopAfterEnv, c.stopped, cmp.Or(c.next, c.stopped), listing)
				cmd := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", c.tap, c.role, c.sink, stop)
				cmd.Dir = t.TempDir()
				cmd.Env = append(os.Environ(), "XDG_CACHE_HOME="+cmd.Dir)
				output, err := cmd.CombinedOutput()
				if err != nil {
					t.Fatalf("%s: got %v and\n%s", stop, err, output)
				}
				log, files, _ = strings.Cut(string(output), "\nlisting\n")
				return log, files
			}
			_, want := run("")
			for _, action := range c.actions {
				for _, way := range []string{"kill", "error"} {
					if log, got := run(way + " " + string(action)); got != want || !strings.Contains(got, "out/") || !strings.Contains(log, stopNotice) {
						t.Errorf("%s after %q: got %s, want a stop and %s, after\n%s", way, action, got, want, log)
					}
				}
			}
		})
	}
}
