package cli

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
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

	"weir/node/api"
	"weir/node/spec"
	"weir/topology"
)

// upConfig is what `up` was asked to do.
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

	again bool // DataDir is that of an earlier run
	files bool // each record is a whole file: there are no lines to count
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
	flags := cmd.Flags()
	cfg.Set = addSet(flags)
	addHTTP(flags, &cfg.HTTP)
	flags.StringVar(&cfg.DataDir, "data-dir", "", "keep dead letters, and how far the taps are, in `DIR` (default nothing is kept)")
	flags.DurationVar(&cfg.KillAfter, "kill-orchestrator", 0,
		"kill -9 the orchestrator's process this long `AFTER` the first record reached a sink")
	flags.IntVar(&cfg.Voters, "voters", votersDefault, "`NUMBER` of nodes that elect the orchestrator, 1 to 5")
	flags.Var(&cfg.Memory, "memory", "the most a node may hold of records")
	flags.BoolVar(&cfg.JSON, "json", false, "print the figures of the run as one JSON object, the last line of stdout")
	flags.StringVar(&cfg.Submit, "submit", "", "do the job of the document `JSON`, print its result, and end")
	flags.BoolVar(&cfg.ReplayDead, "replay-dead", false, "also replay the dead letters that earlier runs have left in --data-dir")
	addLogLevel(cmd, &cfg.LogLevel)
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.File = args[0]
		return up(cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
	})
	return cmd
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
	if fi, err := os.Stat(cfg.File); err == nil && (spec.OwnStream(cfg.File) || fi.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0) {
		return &exitError{exitUsage, fmt.Errorf("%s can be read once only, and each node reads the pipeline file: write it to a file", cfg.File)}
	}
	f, err := loadSpec(cfg.File, cfg.Set, stderr)
	if err != nil {
		return err
	}
	if cfg.Submit != "" {
		if !slices.ContainsFunc(f.Pipeline.Roles, func(r topology.Role) bool { return r.Jobs != nil }) {
			return &exitError{exitUsage, fmt.Errorf("--submit: pipeline %s takes no jobs: no role of it has tap: jobs", f.Pipeline.Name)}
		}
		if err := (api.Submit{Doc: json.RawMessage(cfg.Submit)}).Check(); err != nil {
			return err
		}
	}
	replay, err := newUpReplay(cfg, f.Pipeline.Name, planNodes(f, cfg.Voters))
	if err != nil {
		return err
	}
	secret, err := cfg.secret(stderr)
	if err != nil {
		return err
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the program to run nodes with: %w", err)
	}
	fl := &fleet{
		cfg:    cfg,
		spec:   f,
		exe:    exe,
		env:    withoutFlags(os.Environ(), newStart().Flags()),
		secret: hex.EncodeToString(secret),
		socket: filepath.Join(api.Dir(), fmt.Sprintf("%s-%d.sock", f.Pipeline.Name, os.Getpid())),
		stdin:  os.Stdin,
		stdout: stdout,
		con:    newConsole(stderr),
		grace:  stopGrace,
		replay: replay,
	}
	defer os.Remove(fl.socket) // a killed node leaves it behind
	// Length 2: the second Ctrl-C must not get lost behind the first.
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(signals)
	runErr := fl.run(signals)
	figs := fl.figures()
	replayErr := replay.end(&figs, fl.con)
	if cfg.JSON {
		if err := json.NewEncoder(stdout).Encode(figs); err != nil {
			return fmt.Errorf("write the figures: %w", err)
		}
	} else if cfg.Submit == "" && (runErr == nil || figs.LinesOut > 0) { // else its one sentence says it all
		cfg.files = readsFiles(f)
		writeSummary(stderr, figs, fl.last, fl.kill, cfg)
		writeResults(stderr, f)
	}
	return cmp.Or(runErr, replayErr)
}

// secret is that of the run's cluster, kept beside its data dirs, if there are any.
func (cfg *upConfig) secret(stderr io.Writer) ([]byte, error) {
	if cfg.DataDir == "" {
		return newSecret(), nil
	}
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return nil, &exitError{exitDisk, fmt.Errorf("--data-dir: %w", err)}
	}
	path := filepath.Join(cfg.DataDir, "secret")
	_, err := os.Lstat(path)
	if cfg.again = !errors.Is(err, fs.ErrNotExist); !cfg.again {
		if err := os.WriteFile(path, []byte(hex.EncodeToString(newSecret())+"\n"), 0o600); err != nil {
			return nil, &exitError{exitDisk, fmt.Errorf("--data-dir: %w", err)}
		}
	}
	return findSecret("", path, stderr)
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
