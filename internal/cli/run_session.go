package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/assemble"
	"weir/internal/base/bytesize"
	"weir/internal/base/jsonl"
	"weir/internal/base/terminal"
	"weir/internal/base/wait"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/internal/run/session"
	"weir/internal/run/supervisor"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// reportWait is how long a run that hangs after its timeout may take to say so.
const reportWait = time.Second

// runVerb is `run` or `up`: what it was asked to do, and what shows how its session goes.
type runVerb struct {
	File      string
	Set       map[string]string
	HTTP      api.TCP       // of the first node
	DataDir   string        // "": nothing is kept
	KillAfter time.Duration // 0: nobody is killed
	Voters    int
	Memory    bytesize.Bytes // of each node
	LogLevel  slog.Level
	JSON      bool
	Submit    string // the document of the one job to do; "": the run ends with its taps

	ReplayDead bool
	FromStart  bool
	Limit      int64 // lines of each tap; 0: all
	Forget     []string
	Funcs      node.Funcs

	again bool // DataDir is that of an earlier run
	files bool // each record is a whole file: there are no lines to count
	quiet bool // there is a summary only if it tells of dead letters

	stdout   io.Writer
	con      *terminal.Console
	watchdog session.Watchdog
	meter    meter
}

func newRunVerb(funcs node.Funcs) *runVerb {
	return &runVerb{Funcs: funcs, Memory: memoryDefault, LogLevel: slog.LevelWarn}
}

// addFlags adds the flags that `up` and `run` share.
func (v *runVerb) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	v.Set = addSet(flags)
	addHTTP(flags, &v.HTTP)
	flags.StringVar(&v.DataDir, "data-dir", "", "keep dead letters, read positions and answers in `DIR` (default nothing is kept)")
	flags.Var(&v.Memory, "memory", "the most memory that a node uses for records")
	flags.BoolVar(&v.JSON, "json", false, "print the figures of the run as one JSON object, the last line of stdout")
	flags.StringVar(&v.Submit, "submit", "", "run a job with the document `JSON`, print its result, and exit when no job is left")
	flags.BoolVar(&v.ReplayDead, "replay-dead", false, "also replay the dead letters that earlier runs have left in --data-dir")
	addFromStart(flags, &v.FromStart)
	addForget(flags, &v.Forget)
	flags.DurationVar(&v.watchdog.Timeout, "timeout", 0, "after this `TIME`, stop the run, print what held it up, and exit 124; no environment variable sets this flag")
	flags.Lookup("timeout").Annotations = map[string][]string{noVariable: {"WEIR_TIMEOUT limits jobs, and must not end a run"}}
	addLogLevel(cmd, &v.LogLevel)
}

// addFromStart adds the flag of run, up and apply.
func addFromStart(flags *pflag.FlagSet, on *bool) {
	flags.BoolVar(on, "from-start", false, "forget positions, state and dead letters, and replace the files that the pipeline has written; no environment variable sets this flag")
	flags.Lookup("from-start").Annotations = map[string][]string{noVariable: {"a variable would make every run destroy the last one"}}
}

// guard calls do under --timeout.
func (v *runVerb) guard(cmd *cobra.Command, file string, do func(context.Context) error) error {
	if err := checkTimeout(v.watchdog.Timeout); err != nil {
		return err
	}
	v.File, v.stdout, v.con = file, cmd.OutOrStdout(), terminal.NewConsole(cmd.ErrOrStderr())
	return v.watchdog.Guard(cmd.Context(), do, v.abort)
}

func checkTimeout(timeout time.Duration) error {
	if timeout < 0 {
		return exitcode.Errorf(exitcode.Usage, "--timeout %s: choose a time from 0 on", timeout)
	}
	return nil
}

// abort reports the timeout and ends the process with its programs, even if stdout or stderr is what hangs.
func (v *runVerb) abort(ctx context.Context, err error, took time.Duration) {
	ctx, reported := context.WithTimeout(ctx, reportWait)
	go func() { // ended with the process
		defer reported()
		s := v.watchdog.Session()
		if s != nil {
			v.con.SetProgress("")
			defer v.abandon()
		}
		sayFailure(v.con.Out, exitcode.TimedOut, terminal.Sanitize(err.Error()))
		if s != nil && v.JSON {
			ctx, cancel := context.WithTimeout(ctx, reportWait/2)
			defer cancel()
			_ = writeJSON(v.stdout, s.StatsOfHungRun(ctx, err, took), false) // The exit code tells of the failure.
		}
	}()
	<-ctx.Done()
	exitAtOnce(exitcode.TimedOut)
}

// abandon tidies up before the process ends at once. Any goroutine may call it while the session is open.
func (v *runVerb) abandon() {
	_ = os.Remove(v.watchdog.Session().Socket) // it may not be there yet
	v.con.SetProgress("")
}

// inSession holds the flags against the pipeline, and calls do in a session. cfg has the plan and the nodes.
func (v *runVerb) inSession(cfg session.Config, do func(*session.Session) error) error {
	if v.Submit != "" {
		if !slices.ContainsFunc(cfg.Plan.Pipeline().Roles, func(r topology.Role) bool { return r.Jobs != nil }) {
			return exitcode.Errorf(exitcode.Usage, "--submit: pipeline %s takes no jobs: no role of it has tap: jobs", cfg.Name)
		}
		if err := (api.Submit{Doc: jsonl.Trim([]byte(v.Submit))}).Check(); err != nil {
			return err
		}
		cfg.Job = v.runJob
	}
	if err := cmp.Or(assemble.CheckFuncs(cfg.Plan, v.Funcs), checkForget(cfg.Plan.File(), v.Forget)); err != nil {
		return err
	}
	cfg.DataDir, cfg.ReplayDead, cfg.Watchdog, cfg.Verb, cfg.FindSecret = v.DataDir, v.ReplayDead, &v.watchdog, v, v.secret
	cfg.FromStart, cfg.Forget = v.FromStart, v.Forget
	cfg.Limit = v.Limit
	s, err := session.Open(cfg)
	if err != nil {
		return err
	}
	v.again, v.files = s.Dir.Again, readsFiles(cfg.Plan.File())
	v.meter.Name, v.meter.Nodes = cfg.Name, len(cfg.Nodes)
	if v.con.Live && !v.again {
		v.meter.Total = inputSize(cfg.Plan.File())
	}
	return s.Close(do(s))
}

// secret is that of the run's cluster, which its data dir keeps, if there is one.
func (v *runVerb) secret(dir *datadir.Dir) ([]byte, error) {
	if dir.Path == "" {
		return newSecret(), nil
	}
	if !dir.Again { // After --from-start, the old secret stays.
		if err := writeSecret(dir.SecretFile()); err != nil {
			return nil, exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
		}
	}
	return findSecret("", dir.SecretFile(), v.con.Out)
}

// usesStdio reports whether a role writes records to stdout, and whether one reads them from a terminal.
func usesStdio(f *pipefile.File) (prints, typed bool) {
	for _, role := range f.Roles {
		prints = prints || kinds.SinkTraits(role.Sink).Stdout
		typed = typed || kinds.TapTraits(role.Tap).Stdin && terminal.IsInteractive(terminal.WrapIfTerminal(os.Stdin))
	}
	return prints, typed
}

// runJob submits the job of --submit once the cluster has the pipeline, and prints its result. It then waits for all other jobs that were
// accepted meanwhile, such as those that the first one has submitted.
func (v *runVerb) runJob(ctx context.Context) error {
	s := v.watchdog.Session()
	node, cfg := &jobNode{addr: "unix:" + s.Socket}, submitConfig{}
	cfg.Pipeline, cfg.Doc, cfg.ID = s.Name, json.RawMessage(v.Submit), api.NewJobID()
	cfg.RandomID = true
	job, err := cfg.submit(ctx, node.persist)
	for statusOf(err) == http.StatusNotFound && wait.Sleep(ctx, run.MaxPollInterval) == nil {
		job, err = cfg.submit(ctx, node.persist)
	}
	if err == nil {
		job, err = node.await(ctx, job)
	}
	if err != nil {
		return err
	}
	failure := failureOf(job)
	if failure == nil {
		if err := v.printResult(job); err != nil {
			return err
		}
	}
	err = awaitOtherJobs(ctx, node, job)
	if failure != nil && err != nil {
		return fmt.Errorf("%w\n%w", failure, err)
	}
	return cmp.Or(failure, err)
}

func (v *runVerb) printResult(job api.Job) error {
	v.con.SetProgress("")
	if job.Partial {
		v.Notify(partialOf(job))
	}
	_, err := fmt.Fprintf(v.stdout, "%s\n", job.Result)
	return err
}

// Notify writes a line above the progress.
func (v *runVerb) Notify(sentence string) { v.con.PrintLine("weir: " + sentence) }

// Progress draws a status.
func (v *runVerb) Progress(st api.Status, p api.Pipeline, nodes int, took time.Duration) {
	v.meter.Nodes = nodes
	v.meter.add(st, p, took)
	v.meter.draw(v.con)
}

// Summary tells how the run went.
func (v *runVerb) Summary(figs session.RunStats, st api.Status, kill supervisor.LeaderKill) error {
	v.con.SetProgress("")
	switch s := v.watchdog.Session(); {
	case v.JSON:
		if err := json.NewEncoder(v.stdout).Encode(figs); err != nil {
			return fmt.Errorf("write the figures: %w", err)
		}
	case v.Submit != "", figs.State != "finished" && figs.LinesOut == 0: // the result or the error says it all
	case v.quiet && figs.DeadLetters == 0 && figs.Replayed == nil:
	default:
		writeSummary(v.con.Out, figs, st, kill, v)
		writeWaits(v.con.Out, s.Plan, pipelineOf(st, figs.Pipeline))
		writeResults(v.con.Out, s.Plan.File(), s.Nodes)
	}
	warnSick(v.con.Out, figs.Sick)
	warnMissing(v.con.Out, figs.Missing)
	writeRepeats(v.con.Out, "weir: warning: ", figs.Nondeterministic)
	writeAside(v.con.Out, "weir: warning: ", pipelineOf(st, figs.Pipeline))
	return nil
}
