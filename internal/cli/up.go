package cli

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/jsonl"
	"weir/node"
	"weir/node/api"
	"weir/node/spec"
	"weir/topology"
)

// upConfig is what `up` or `run` was asked to do.
type upConfig struct {
	File      string
	Set       map[string]string
	HTTP      api.TCP       // of the first node
	DataDir   string        // "": nothing is kept
	KillAfter time.Duration // 0: nobody is killed
	Voters    int
	Memory    byteSize // of each node
	LogLevel  slog.Level
	JSON      bool
	Submit    string // the document of the one job to do; "": the run ends with its taps

	ReplayDead bool
	Funcs      node.Funcs // of run; each node of up has its own

	again bool // DataDir is that of an earlier run
	files bool // each record is a whole file: there are no lines to count
	quiet bool // there is a summary only if it tells of dead letters
}

func newUp() *cobra.Command {
	cfg := upConfig{Memory: memoryDefault, LogLevel: slog.LevelWarn}
	cmd := &cobra.Command{
		Use:   "up FILE",
		Short: "Run a whole pipeline on this machine, one process per node",
		Long: `up runs every node of a pipeline as a process of its own on this machine, until all that its taps
read is acked. The first Ctrl-C stops the taps and finishes what is in flight. The second one stops
at once.

A record that a role cannot handle stops the run. With --data-dir the record becomes a dead letter in
that directory, and the run goes on. The next run in the same directory reads on where this one ended,
also after a failure. It reads new and replaced files and appended lines, and passes over all else.

A pipeline with tap: jobs runs until Ctrl-C. With --submit it does one job, prints the result, and ends.`,
		Example:           "  weir up examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src",
		Args:              oneFile,
		ValidArgsFunction: completeFile,
	}
	cfg.addFlags(cmd)
	cmd.Flags().DurationVar(&cfg.KillAfter, "kill-orchestrator", 0,
		"kill -9 the orchestrator's process this long `AFTER` the first record reached a sink")
	cmd.Flags().IntVar(&cfg.Voters, "voters", votersDefault, "`NUMBER` of nodes that elect the orchestrator, 1 to 5")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.File = args[0]
		return up(cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
	})
	return cmd
}

// addFlags adds the flags that `up` and `run` share.
func (cfg *upConfig) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	cfg.Set = addSet(flags)
	addHTTP(flags, &cfg.HTTP)
	flags.StringVar(&cfg.DataDir, "data-dir", "", "keep dead letters, and how far the taps are, in `DIR` (default nothing is kept)")
	flags.Var(&cfg.Memory, "memory", "the most a node may hold of records")
	flags.BoolVar(&cfg.JSON, "json", false, "print the figures of the run as one JSON object, the last line of stdout")
	flags.StringVar(&cfg.Submit, "submit", "", "do the job of the document `JSON`, print its result, and end")
	flags.BoolVar(&cfg.ReplayDead, "replay-dead", false, "also replay the dead letters that earlier runs have left in --data-dir")
	addLogLevel(cmd, &cfg.LogLevel)
}

// up runs the pipeline of a file to its end. Call it from the main goroutine: see main.
func up(cfg upConfig, stdout, stderr io.Writer) error {
	if cfg.Voters < 1 || cfg.Voters > votersMax {
		return &exitError{exitUsage, fmt.Errorf("--voters %d: choose 1 to %d", cfg.Voters, votersMax)}
	}
	if cfg.KillAfter < 0 {
		return &exitError{exitUsage, fmt.Errorf("--kill-orchestrator %s: choose a time from 0 on", cfg.KillAfter)}
	}
	// Each node reads the file again.
	if isStream(cfg.File) {
		return &exitError{exitUsage, fmt.Errorf("%s can be read once only, and each node reads the pipeline file: write it to a file", cfg.File)}
	}
	f, err := loadSpec(cfg.File, cfg.Set, stderr)
	if err != nil {
		return err
	}
	plan := planNodes(f, cfg.Voters)
	if err := cfg.check(f, plan); err != nil {
		return err
	}
	noted, err := lockDir(cfg.DataDir)
	if err != nil {
		return err
	}
	defer noted.Close()
	fl, err := newFleet(cfg, f, plan, stdout, stderr)
	if err != nil {
		return err
	}
	if fl.exe, err = os.Executable(); err != nil {
		return fmt.Errorf("find the program to run nodes with: %w", err)
	}
	fl.env = withoutFlags(os.Environ(), newStart(nil).Flags())
	if err := fl.makeSpare(); err != nil {
		return err
	}
	defer os.RemoveAll(fl.spare)
	defer os.Remove(fl.socket) // a killed node leaves it behind
	// Length 2: the second Ctrl-C must not get lost behind the first.
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(signals)
	return fl.takeOver(func() error {
		if noted != nil {
			if err := fl.revise(noted, func() error { return fl.apply(signals) }); err != nil {
				return err
			}
		}
		err := fl.run(signals)
		return fl.conclude(fl.figures(), err)
	})
}

// isStream reports whether path names something that can be read only once, such as a pipe.
func isStream(path string) bool {
	fi, err := os.Stat(path)
	return err == nil && (spec.OwnStream(path) || fi.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0)
}

// check holds the flags against the pipeline, and the data dir against the nodes of the plan. It changes nothing.
func (cfg *upConfig) check(f *spec.File, plan []plannedNode) error {
	if cfg.Submit != "" {
		if !slices.ContainsFunc(f.Pipeline.Roles, func(r topology.Role) bool { return r.Jobs != nil }) {
			return &exitError{exitUsage, fmt.Errorf("--submit: pipeline %s takes no jobs: no role of it has tap: jobs", f.Pipeline.Name)}
		}
		if err := (api.Submit{Doc: jsonl.Trim([]byte(cfg.Submit))}).Check(); err != nil {
			return err
		}
	}
	return cmp.Or(checkOwner(cfg.DataDir, plan), cfg.checkReplay())
}

// newFleet prepares the data dir for the nodes of the plan.
func newFleet(cfg upConfig, f *spec.File, plan []plannedNode, stdout, stderr io.Writer) (*fleet, error) {
	replay, err := newUpReplay(cfg, f.Pipeline.Name, plan)
	if err != nil {
		return nil, err
	}
	secret, err := cfg.secret(stderr)
	if err != nil {
		return nil, err
	}
	cfg.files = readsFiles(f)
	return &fleet{
		cfg:    cfg,
		spec:   f,
		plan:   plan,
		secret: hex.EncodeToString(secret),
		socket: filepath.Join(api.Dir(), fmt.Sprintf("%s-%d.sock", f.Pipeline.Name, os.Getpid())),
		stdin:  os.Stdin,
		stdout: stdout,
		con:    newConsole(stderr),
		grace:  stopGrace,
		replay: replay,
	}, nil
}

// conclude tells how a run went whose nodes have all ended, and returns the error of the verb.
func (f *fleet) conclude(figs figures, runErr error) error {
	replayErr := f.replay.end(&figs, f.con)
	switch {
	case f.cfg.JSON:
		if err := json.NewEncoder(f.stdout).Encode(figs); err != nil {
			return fmt.Errorf("write the figures: %w", err)
		}
	case f.cfg.Submit != "", runErr != nil && figs.LinesOut == 0: // the result or the error says it all
	case f.cfg.quiet && figs.DeadLetters == 0 && figs.Replayed == nil:
	default:
		writeSummary(f.con.w, figs, f.last, f.kill, f.cfg)
		writeResults(f.con.w, f.spec, f.plan)
	}
	warnMissing(f.con.w, figs.Missing)
	unread := node.Unreadable(pipelineOf(f.last, f.spec.Pipeline.Name))
	if unread != nil && f.cfg.DataDir != "" {
		unread = fmt.Errorf("%w, and the next run in %s reads what is mended", unread, f.cfg.DataDir)
	}
	return cmp.Or(runErr, replayErr, unread)
}

// loadSpec reads a pipeline file and lints it: problems go to w, an error among them ends it.
func loadSpec(path string, set map[string]string, w io.Writer) (*spec.File, error) {
	f, problems := lint(path, set)
	if err := tell(w, problems); err != nil {
		return nil, err
	}
	return f, nil
}

// loadDraft is loadSpec for verbs that run nothing: variables need no values.
func loadDraft(path string, w io.Writer) (*spec.File, error) {
	f, err := spec.Load(path, nil)
	if err != nil {
		return nil, tell(w, problemsOf(path, err))
	}
	return f, tell(w, f.Lint())
}
