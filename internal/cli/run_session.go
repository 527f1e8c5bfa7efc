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
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/assemble"
	"weir/internal/base/bytesize"
	"weir/internal/base/jsonl"
	"weir/internal/base/terminal"
	"weir/internal/base/wait"
	"weir/internal/connector/kinds"
	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan/rerun"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/internal/run/session"
	"weir/internal/run/supervisor"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// timeoutReportGrace is how long a run that hangs past its --timeout may take to print the report before it exits.
const timeoutReportGrace = time.Second

// A pipelineRunner is the code that "weir run" and "weir up" share. Both run one pipeline file to completion. They do so
// through a session.Session, which manages the data directory and monitors the run. The pipelineRunner holds the flags,
// opens the session, and displays what the session reports: its messages, its progress and its summary.
type pipelineRunner struct {
	session.Options

	File      string            // the path of the pipeline file
	Set       map[string]string // the variables of --set
	HTTP      api.TCP           // the HTTP API's TCP listener, on the first node
	KillAfter time.Duration     // --kill-orchestrator: when to kill the Raft leader, to test failover; 0 means never
	Voters    int
	Memory    bytesize.Bytes // per node
	LogLevel  slog.Level
	JSON      bool
	Submit    string // the document of a single job to run; empty means run until the taps end

	caller callerFlags

	onCluster       bool // the run uses --join or --on
	onHosts         bool // the run uses --on
	resumed         bool // DataDir contains an earlier run
	recordsAreFiles bool // each record is an entire file, so there are no lines to count
	quiet           bool // print the summary only if it concerns dead letters

	stdout   io.Writer
	con      *terminal.Console // the console, which displays messages and the progress line; con.Out is stderr
	notices  noticeWriter      // writes to con, unless the run is to be silent
	watchdog session.Watchdog  // enforces --timeout, and holds the open session
	meter    progressMeter     // computes the progress line
}

func newPipelineRunner(funcs node.Funcs) *pipelineRunner {
	return &pipelineRunner{Options: session.Options{Funcs: funcs}, Memory: defaultNodeMemory, LogLevel: slog.LevelWarn}
}

// addFlags adds the flags that "weir run" and "weir up" share.
func (r *pipelineRunner) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	r.Set = addSetFlag(flags)
	addHTTPFlags(flags, &r.HTTP)
	flags.StringVar(&r.DataDir, "data-dir", "", "store dead letters, read positions and responses in `DIR` (default nothing is stored)")
	flags.Var(&r.Memory, "memory", "the maximum memory that a node uses for records")
	flags.BoolVar(&r.JSON, "json", false, "print the statistics as one JSON object, the last line of stdout")
	flags.StringVar(&r.Submit, "submit", "", "run a job with the document `JSON`, print its result, and exit when no job is left")
	flags.VarPF(replayFlag{&r.Options}, "replay-dead", "",
		"also replay the dead letters that earlier runs have left in --data-dir, or with =ID,... only those").NoOptDefVal = "true"
	flags.BoolVar(&r.OverwriteRows, "overwrite-rows", false, "let --replay-dead overwrite the rows of an upsert table that may be newer")
	flags.BoolVar(&r.RedoMissing, "redo-missing", false, "also process the files whose outputs have gone missing since an earlier run in --data-dir")
	flags.Var(optionalCountFlag{&r.MaxDead}, "max-dead", "exit 0 with up to `NUMBER` lines in stored dead letters, and stop a run that makes more")
	flags.BoolVar(&r.FailOnDead, "fail-on-dead", false, "count the lines that go to a dead port as dead letters")
	addFromStartFlags(flags, &r.Request)
	addUpdateFlags(flags, &r.Request)
	addForgetFlag(flags, &r.Forget)
	addKeepFlag(flags, &r.Keep)
	flags.DurationVar(&r.watchdog.Timeout, "timeout", 0,
		"after this `TIME`, stop the run, print what it was waiting for, and exit 124; no environment variable sets this flag")
	flags.Lookup("timeout").Annotations = map[string][]string{noEnvAnnotation: {"WEIR_TIMEOUT limits jobs, and must not end a run"}}
	addLogFlags(cmd, &r.LogLevel)
}

// replayFlag is the pflag.Value of --replay-dead, a boolean that also accepts a list of IDs.
type replayFlag struct{ options *session.Options }

func (replayFlag) Type() string     { return "bool" }
func (replayFlag) IsBoolFlag() bool { return true }
func (f replayFlag) String() string { return strconv.FormatBool(f.options.ReplayDead) }

func (f replayFlag) Set(value string) error {
	if isOn, err := strconv.ParseBool(value); err == nil {
		f.options.ReplayDead, f.options.ReplayIDs = isOn, nil
		return nil
	}
	for id := range strings.SplitSeq(value, ",") {
		if err := dead.CheckPrefix(id); err != nil {
			return err
		}
		f.options.ReplayDead, f.options.ReplayIDs = true, append(f.options.ReplayIDs, id)
	}
	return nil
}

// addFromStartFlags adds --from-start and its confirmations to run, up, plan or apply.
func addFromStartFlags(flags *pflag.FlagSet, request *rerun.Request) {
	add := func(value *bool, name, usage string) {
		flags.BoolVar(value, name, false, usage+"; no environment variable sets this flag")
		flags.Lookup(name).Annotations = map[string][]string{noEnvAnnotation: {"a variable would make every run destroy the last one"}}
	}
	add(&request.FromStart, "from-start", "delete positions, state and dead letters, and replace the files that the pipeline has written")
	add(&request.AllowDuplicates, "allow-duplicates", "read input again although that may duplicate table rows or side effects")
	add(&request.AllowPartial, "allow-partial",
		"let --from-start replace the totals in a table although input is missing, and drop open windows that it cannot emit")
}

// runWithTimeout records the pipeline file and cmd's output streams, and calls fn under the watchdog of --timeout.
func (r *pipelineRunner) runWithTimeout(cmd *cobra.Command, file string, fn func(context.Context) error) error {
	if err := checkTimeout(r.watchdog.Timeout); err != nil {
		return err
	}
	r.File, r.stdout, r.con = file, cmd.OutOrStdout(), terminal.NewConsole(cmd.ErrOrStderr())
	r.notices = noticeWriter{out: r.con, isHolding: r.LogLevel >= slog.LevelError}
	r.FlagsToDrop = flagsToDrop(cmd.Flags())
	err := r.watchdog.Guard(cmd.Context(), fn, r.exitOnTimeout)
	if err != nil {
		r.notices.release()
	}
	return withAdviceOnFlags(err, r.Request)
}

func checkTimeout(timeout time.Duration) error {
	if timeout < 0 {
		return exitcode.Errorf(exitcode.Usage, "--timeout %s: choose a duration of 0 or more", timeout)
	}
	return nil
}

// exitOnTimeout reports that the run has timed out, and terminates the process and its programs. It prints from another
// goroutine, since stdout or stderr may be the very thing that hangs.
func (r *pipelineRunner) exitOnTimeout(ctx context.Context, err error, elapsed time.Duration) {
	ctx, reportDone := context.WithTimeout(ctx, timeoutReportGrace)
	go func() { // may be cut short by the exit
		defer reportDone()
		s := r.watchdog.Session()
		if s != nil {
			r.con.SetProgress("")
			defer r.cleanUpForExit()
		}
		r.notices.release()
		printFailure(r.con.Out, exitcode.TimedOut, terminal.Sanitize(err.Error()))
		if s != nil && r.JSON {
			ctx, cancel := context.WithTimeout(ctx, timeoutReportGrace/2)
			defer cancel()
			_ = writeJSON(r.stdout, s.StatsOfHungRun(ctx, err, elapsed), false) // The exit code already reports a failure.
		}
	}()
	<-ctx.Done()
	exitImmediately(exitcode.TimedOut)
}

// cleanUpForExit removes the API socket and the progress line before the process exits abruptly. Any goroutine may call
// it while the session is open.
func (r *pipelineRunner) cleanUpForExit() {
	_ = os.Remove(r.watchdog.Session().Socket) // may not exist yet
	r.con.SetProgress("")
}

// afterAction is session.Config.AfterAction. Only tests set it.
var afterAction func(rerun.Action) error

// withSession validates the flags against the pipeline, opens a session, calls fn, and closes the session. The caller
// sets the plan and the nodes in cfg, and withSession adds the rest from the flags.
func (r *pipelineRunner) withSession(cfg session.Config, fn func(*session.Session) error) error {
	if r.Submit != "" {
		if !slices.ContainsFunc(cfg.Plan.Pipeline().Roles, func(role topology.Role) bool { return role.Jobs != nil }) {
			return exitcode.Errorf(exitcode.Usage, "--submit: pipeline %s does not accept jobs: none of its roles has tap: jobs", cfg.Name)
		}
		if err := (api.Submit{Doc: jsonl.Trim([]byte(r.Submit))}).Check(); err != nil {
			return err
		}
		cfg.Job = r.runSubmittedJob
	}
	if err := assemble.CheckFuncs(cfg.Plan, r.Funcs); err != nil {
		return err
	}
	if err := checkForgetFlag(cfg.Plan.File(), r.Forget); err != nil {
		return err
	}
	if err := checkKeepFlag(cfg.Plan.File(), r.Keep, r.Forget); err != nil {
		return err
	}
	// cfg.Verb is the subcommand to which the session reports. It is r, whose Notify, Progress and Summary methods the
	// session calls.
	cfg.Options, cfg.Watchdog, cfg.Verb, cfg.FindSecret = r.Options, &r.watchdog, r, r.clusterSecret
	cfg.AfterAction = afterAction
	s, err := session.Open(cfg)
	if err != nil {
		return err
	}
	// s.Dir.Again is true if an earlier run has used the data directory.
	r.Update = s.Update // A plain run may be an update.
	r.resumed, r.recordsAreFiles = s.Dir.Again, allTapsEmitFiles(cfg.Plan.File())
	r.meter.Name, r.meter.Nodes = cfg.Name, len(cfg.Nodes)
	// r.con.Live is true if the console displays a progress line.
	if r.con.Live && !r.resumed {
		r.meter.Total = totalInputBytes(cfg.Plan.File())
	}
	return s.Close(fn(s))
}

// clusterSecret returns the secret of the run's cluster. It is stored in the data directory if there is one, and
// otherwise generated for this run.
func (r *pipelineRunner) clusterSecret(dir *datadir.Dir) ([]byte, error) {
	if dir.Path == "" {
		return newSecret(), nil
	}
	// Create the secret unless this run continues an earlier one. After --from-start the file exists already, and
	// createSecretFile keeps it.
	if !dir.Again {
		if err := createSecretFile(dir.SecretFile()); err != nil {
			return nil, exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
		}
	}
	return loadSecret("", dir.SecretFile(), r.con.Out)
}

// stdioUsage reports whether any sink writes records to stdout, and whether any tap reads them from a terminal.
func stdioUsage(f *pipefile.File) (usesStdout, readsTerminal bool) {
	for _, role := range f.Roles {
		usesStdout = usesStdout || kinds.SinkTraits(role.Sink).Stdout
		readsTerminal = readsTerminal || kinds.TapTraits(role.Tap).Stdin && terminal.IsInteractive(terminal.WrapIfTerminal(os.Stdin))
	}
	return usesStdout, readsTerminal
}

// runSubmittedJob implements --submit. It submits the job as soon as the cluster has the pipeline, waits for the job to
// finish, and prints the result. It then waits for all other jobs that were accepted in the meantime, such as those
// that the first job submitted.
func (r *pipelineRunner) runSubmittedJob(ctx context.Context) error {
	s := r.watchdog.Session()
	client, cfg := &jobClient{addr: "unix:" + s.Socket}, submitConfig{}
	cfg.Pipeline, cfg.Doc, cfg.ID = s.Name, json.RawMessage(r.Submit), api.NewJobID()
	cfg.RandomID = true
	job, err := cfg.submitJob(ctx, client.callWithRetry)
	for httpStatusOf(err) == http.StatusNotFound && wait.Sleep(ctx, run.MaxPollInterval) == nil {
		job, err = cfg.submitJob(ctx, client.callWithRetry)
	}
	if err == nil {
		job, err = client.waitForJob(ctx, job)
	}
	if err != nil {
		return err
	}
	failure := jobError(job)
	if failure == nil {
		if err := r.printJobResult(job); err != nil {
			return err
		}
	}
	err = awaitOtherJobs(ctx, client, job)
	if failure != nil && err != nil {
		failure = fmt.Errorf("%w\n%w", failure, err)
	}
	if err = cmp.Or(failure, err); err != nil && ctx.Err() != nil {
		// After an interrupt or a timeout, the command reports only that and ignores the returned error, so print it here.
		r.Notify(err.Error())
	}
	return err
}

func (r *pipelineRunner) printJobResult(job api.Job) error {
	r.con.SetProgress("")
	if job.Partial {
		r.notices.release()
		r.Notify(formatPartialResult(job))
	}
	_, err := fmt.Fprintf(r.stdout, "%s\n", job.Result)
	return err
}

// Notify prints a message above the progress line.
func (r *pipelineRunner) Notify(msg string) { fmt.Fprintln(&r.notices, "weir: "+msg) }

// Warn prints a warning above the progress line, even if notices are held back.
func (r *pipelineRunner) Warn(msg string) {
	fmt.Fprintln(r.con, "weir: warning: "+terminal.Sanitize(msg))
}

// Progress updates the progress display from a new status.
func (r *pipelineRunner) Progress(st api.Status, p api.Pipeline, nodes int, elapsed time.Duration) {
	r.meter.Nodes = nodes
	if r.onCluster {
		r.meter.Nodes = max(nodes-1, 1) // The temporary node of this process does not count.
	}
	r.meter.update(st, p, elapsed)
	r.meter.render(r.con)
}

// Summary prints the statistics of a run that has ended, followed by any warnings. kill records which Raft leader
// --kill-orchestrator has killed, if any.
func (r *pipelineRunner) Summary(stats session.RunStats, st api.Status, kill supervisor.LeaderKill) error {
	r.con.SetProgress("")
	if !r.onHosts {
		stats.NodeCalls = nil
	}
	if hasIncompleteResult(stats) {
		r.notices.release()
	}
	switch s := r.watchdog.Session(); {
	case r.JSON:
		if err := json.NewEncoder(r.stdout).Encode(stats); err != nil {
			return fmt.Errorf("write the statistics: %w", err)
		}
	case r.Submit != "", stats.State != "finished" && stats.LinesOut == 0: // The result or the error is all that matters.
	case r.quiet && stats.DeadLetters+len(stats.ChangedCode) == 0 && stats.Replayed == nil:
	default:
		writeRunSummary(&r.notices, stats, st, kill, r)
		writeFewSlices(&r.notices, s.Plan, st, stats.Pipeline)
		writePendingWork(&r.notices, s.Plan, findPipeline(st, stats.Pipeline))
		if !s.HasUnpublishedOutput() {
			writeOutputPaths(&r.notices, s.Plan.File(), s.Nodes)
		}
	}
	warnUnhealthyNodes(&r.notices, stats.Unhealthy)
	warnMissingFields(&r.notices, stats.Missing)
	writeNondeterminismWarning(r.con.Out, "weir: warning: ", stats.Nondeterministic)
	writeSkippedInput(r.con.Out, "weir: warning: ", findPipeline(st, stats.Pipeline))
	return nil
}
