package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/exit"
	"weir/internal/base/jsonl"
	"weir/internal/base/size"
	"weir/internal/base/terminal"
	"weir/internal/base/wait"
	"weir/internal/connector/kinds"
	"weir/internal/run/supervisor"
	"weir/node"
	"weir/node/api"
	"weir/node/spec"
	"weir/topology"
)

// This file and the other run_*.go have what `run` and `up` share. Both verbs lock the data dir, judge each status, resume after a
// failure, replay, submit and report in the same way. They differ only in where the nodes run.

const (
	pollEvery = supervisor.PollEvery
	// gapWait is how long a finished run waits to learn of the leader after a kill: three times the longest election that we promise.
	gapWait = 3 * time.Second
)

// runConfig is what `up` or `run` was asked to do.
type runConfig struct {
	File      string
	Set       map[string]string
	HTTP      api.TCP       // of the first node
	DataDir   string        // "": nothing is kept
	KillAfter time.Duration // 0: nobody is killed
	Voters    int
	Memory    size.Bytes // of each node
	LogLevel  slog.Level
	JSON      bool
	Submit    string // the document of the one job to do; "": the run ends with its taps

	ReplayDead bool
	Funcs      node.Funcs

	watchdog *watchdog

	again bool // DataDir is that of an earlier run
	files bool // each record is a whole file: there are no lines to count
	quiet bool // there is a summary only if it tells of dead letters
}

// addFlags adds the flags that `up` and `run` share.
func (cfg *runConfig) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	cfg.Set = addSet(flags)
	addHTTP(flags, &cfg.HTTP)
	flags.StringVar(&cfg.DataDir, "data-dir", "", "keep dead letters and read positions in `DIR` (default nothing is kept)")
	flags.Var(&cfg.Memory, "memory", "the most memory that a node uses for records")
	flags.BoolVar(&cfg.JSON, "json", false, "print the figures of the run as one JSON object, the last line of stdout")
	flags.StringVar(&cfg.Submit, "submit", "", "run one job with the document `JSON`, print its result, and exit")
	flags.BoolVar(&cfg.ReplayDead, "replay-dead", false, "also replay the dead letters that earlier runs have left in --data-dir")
	cfg.watchdog = new(watchdog)
	flags.DurationVar(&cfg.watchdog.timeout, "timeout", 0, "after this `TIME`, stop the run, print what held it up, and exit 124; has no variable")
	flags.Lookup("timeout").Annotations = map[string][]string{noVariable: {"WEIR_TIMEOUT limits jobs, and must not end a run"}}
	addLogLevel(cmd, &cfg.LogLevel)
}

// check holds the flags against the pipeline, and the data dir against the nodes of the plan. It changes nothing.
func (cfg *runConfig) check(f *spec.File, plan []supervisor.Node) error {
	if cfg.Submit != "" {
		if !slices.ContainsFunc(f.Pipeline.Roles, func(r topology.Role) bool { return r.Jobs != nil }) {
			return exit.Errorf(exit.Usage, "--submit: pipeline %s takes no jobs: no role of it has tap: jobs", f.Pipeline.Name)
		}
		if err := (api.Submit{Doc: jsonl.Trim([]byte(cfg.Submit))}).Check(); err != nil {
			return err
		}
	}
	return cmp.Or(cfg.Funcs.Check(f), checkOwner(cfg.DataDir, plan), cfg.checkReplay())
}

// localRun is one run of a pipeline on this machine. One goroutine calls its methods, except runJob.
type localRun struct {
	cfg    runConfig
	spec   *spec.File
	plan   []supervisor.Node
	secret []byte   // of the cluster
	socket string   // of the first node's API
	noted  *os.File // see lockDir
	stdout io.Writer
	con    *terminal.Console

	meter    meter
	replay   *replay // nil: there is none
	refusal  refusal
	resume   resume
	finished bool // the last status has said so
	complete bool // all input that can be read is acked, though some of it may have failed
	cut      bool // a second Ctrl-C killed the nodes

	allFailed bool // Every line of the last run that had any has failed.
}

// withRun locks and prepares the data dir for the nodes of the plan, and calls do. What do leaves unfinished is noted for the next run.
func withRun(cfg runConfig, f *spec.File, plan []supervisor.Node, stdout, stderr io.Writer, do func(*localRun) error) (err error) {
	if err := cfg.check(f, plan); err != nil {
		return err
	}
	cfg.files = readsFiles(f)
	r := &localRun{cfg: cfg, spec: f, plan: plan, stdout: stdout, con: terminal.NewConsole(stderr)}
	r.socket = filepath.Join(api.Dir(), fmt.Sprintf("%s-%d.sock", f.Pipeline.Name, os.Getpid()))
	r.meter.Name, r.meter.Nodes, r.meter.bars = f.Pipeline.Name, len(plan), true
	cfg.watchdog.watch(r, f.Pipeline.Name)
	if r.noted, err = lockDir(cfg.DataDir); err != nil {
		return err
	}
	defer r.noted.Close()
	if r.replay, err = newReplay(cfg, f.Pipeline.Name, plan); err != nil {
		return err
	}
	if r.secret, err = r.cfg.secret(stderr); err != nil {
		return err
	}
	if r.con.Live && !r.cfg.again {
		r.meter.Total = inputSize(f)
	}
	return r.takeOver(func() error { return do(r) })
}

// usesStdio reports whether a role writes records to stdout, and whether one reads them from a terminal.
func (r *localRun) usesStdio() (prints, typed bool) {
	for _, role := range r.spec.Roles {
		prints = prints || kinds.OfSink(role.Sink).Stdout
		typed = typed || kinds.OfTap(role.Tap).Stdin && terminal.Interactive(terminal.OnScreen(os.Stdin))
	}
	return prints, typed
}

// look takes in a status, and reports whether the pipeline has finished. An error ends the run too.
func (r *localRun) look(s supervisor.Snapshot) (done bool, err error) {
	p, now := pipelineOf(s.Status, r.spec.Pipeline.Name), time.Now()
	if p.State == "" {
		if !r.meter.at.IsZero() {
			err = fmt.Errorf("pipeline %s was removed", p.Name)
		}
		return false, err
	}
	r.meter.add(s.Status, p, now)
	r.meter.draw(r.con)
	refused := r.refusal.check(r.spec, r.plan, s.Status, now)
	switch _, known := leaderGap(s.Elections, s.Kill); {
	case p.State == "failed":
		return false, r.onFailed(p, s.Quorum)
	case refused != nil:
		return false, refused
	case r.replay.busy(r.socket, s.Quorum && !s.Missing), p.State != "finished":
		r.finished = false
	case s.Kill.Node != "" && !known && now.Sub(s.Kill.At) < gapWait:
	default:
		done, r.finished = r.finished, true // a sink may have counted before the tap did: look once more
	}
	return done, nil
}

// runJob submits the job of --submit once the cluster has the pipeline, waits for its end, and prints the result.
func (r *localRun) runJob(ctx context.Context) error {
	node, cfg := &jobNode{addr: "unix:" + r.socket}, submitConfig{}
	cfg.Pipeline, cfg.Doc, cfg.ID = r.spec.Pipeline.Name, json.RawMessage(r.cfg.Submit), api.NewJobID()
	job, err := cfg.submit(ctx, node.persist)
	for statusOf(err) == http.StatusNotFound && wait.Sleep(ctx, pollEvery) == nil {
		job, err = cfg.submit(ctx, node.persist)
	}
	if err == nil {
		job, err = node.await(ctx, job)
	}
	if err = cmp.Or(err, failureOf(job)); err != nil {
		return err
	}
	r.con.Show("")
	if job.Partial {
		r.con.Line("weir: " + partialOf(job))
	}
	_, err = fmt.Fprintf(r.stdout, "%s\n", job.Result)
	return err
}

// figures returns the figures of a run that has ended.
func (r *localRun) figures(out supervisor.Outcome) figures {
	if out.Last != nil {
		r.meter.Status = *out.Last
	}
	figs := figuresOf(r.meter.Status, r.spec.Pipeline.Name, out.Kill)
	figs.State = "finished"
	out.Err = r.cfg.watchdog.explain(out.Err)
	switch {
	case errors.Is(out.Err, exit.ErrInterrupted):
		figs.State = "interrupted"
	case out.Err != nil:
		figs.State, figs.Reason = "failed", out.Err.Error()
	}
	figs.HeldBytesMax = r.meter.heldMax
	figs.Seconds = out.Ended.Sub(r.meter.began).Round(time.Millisecond).Seconds()
	figs.Nodes = min(out.Started, max(len(r.plan), r.meter.Nodes))
	figs.AtLeast = !out.Exact
	return figs
}

// undelivered returns an error if a sink could not finish its output when it closed.
func (r *localRun) undelivered() error {
	for _, name := range r.spec.Pipeline.Graph.Roles() {
		check := kinds.OfSink(r.spec.Roles[name].Sink).Delivered
		if check == nil {
			continue
		}
		for _, n := range r.plan {
			if err := check(string(n.ID)); err != nil {
				return fmt.Errorf("role %s: %w", name, err)
			}
		}
	}
	return nil
}

// conclude tells how a run went whose nodes have all ended, and returns the error of the verb.
func (r *localRun) conclude(out supervisor.Outcome) error {
	out.Err = cmp.Or(out.Err, r.undelivered())
	figs := r.figures(out)
	r.cut = out.Cut
	r.complete = out.Err == nil
	replayErr := r.replay.end(&figs, r.con)
	switch {
	case r.cfg.JSON:
		if err := json.NewEncoder(r.stdout).Encode(figs); err != nil {
			return fmt.Errorf("write the figures: %w", err)
		}
	case r.cfg.Submit != "", out.Err != nil && figs.LinesOut == 0: // the result or the error says it all
	case r.cfg.quiet && figs.DeadLetters == 0 && figs.Replayed == nil:
	default:
		writeSummary(r.con.Out, figs, r.meter.Status, out.Kill, r.cfg)
		writeResults(r.con.Out, r.spec, r.plan)
	}
	warnSick(r.con.Out, figs.Sick)
	warnMissing(r.con.Out, figs.Missing)
	writeAside(r.con.Out, "weir: warning: ", pipelineOf(r.meter.Status, r.spec.Pipeline.Name))
	unread := node.Unreadable(pipelineOf(r.meter.Status, r.spec.Pipeline.Name))
	if unread != nil && r.cfg.DataDir != "" {
		unread = fmt.Errorf("%w, and the next run in %s reads what is mended", unread, r.cfg.DataDir)
	}
	unchanged := figs.LinesIn == 0 && figs.LinesOut == 0 && figs.DeadLetters > 0
	r.allFailed = r.allFailed && unchanged || allFailed(r.meter.Status, r.spec.Pipeline.Name) || cutOff(r.spec, r.meter.Status)
	var useless error
	if r.cfg.Submit == "" && r.allFailed {
		useless = exit.Errorf(exit.Data, "every line has failed: weir dead list --data-dir %s says why", r.cfg.DataDir)
	}
	return cmp.Or(out.Err, replayErr, unread, useless)
}
