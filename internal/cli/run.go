package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"weir/node"
	"weir/node/admin"
	"weir/node/api"
)

// runNode is the name of the one node of `run`. No node of `up` has it, since their names end in a number.
const runNode = "run"

func newRun(funcs node.Funcs) *cobra.Command {
	cfg := upConfig{Funcs: funcs, Memory: memoryDefault, LogLevel: slog.LevelWarn}
	cmd := &cobra.Command{
		Use:   "run FILE",
		Short: "Run a whole pipeline in this process",
		Long: `run runs all roles of a pipeline in one process, on all cores, until all that its taps read is acked.
The first Ctrl-C stops the taps and finishes what is in flight. The second one stops at once.

A record that a role cannot handle stops the run. With --data-dir the record becomes a dead letter in
that directory, and the run goes on. The next run in the same directory reads on where this one ended,
also after a failure or kill -9. It reads new and replaced files and appended lines, and nothing else.

A summary goes to stderr, but not from a pipeline with sink: stdout, unless there are dead letters.
FILE may be a pipe. Then its paths are relative to the current directory.

A pipeline with tap: jobs runs until Ctrl-C. With --submit it does one job, prints the result, and ends.`,
		Example:           "  weir run examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src",
		Args:              oneFile,
		ValidArgsFunction: completeFile,
	}
	cfg.addFlags(cmd)
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.File = args[0]
		return runFile(cmd.Context(), cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
	})
	return cmd
}

// solo is a run of `weir run`: a fleet without child processes, whose one node is in this process. The fleet judges each status as it
// does for `up`, so both verbs go on after a failure, replay, submit and end in the same way.
type solo struct {
	*fleet
	served  []plannedNode // the one node, once for each role
	refused refusal       // of these roles
	hasJob  bool          // the job of --submit is on its way
}

// errStopped ends the node when the fleet has stopped. The fleet has the reason.
var errStopped = errors.New("the run has stopped")

// runFile runs the pipeline of a file to its end.
func runFile(ctx context.Context, cfg upConfig, stdout, stderr io.Writer) error {
	began := time.Now()
	f, err := loadOnce(cfg.File, cfg.Set, stderr)
	if err != nil {
		return err
	}
	onOneNode(f)
	plan := []plannedNode{{ID: runNode}}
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
	s := &solo{fleet: fl}
	s.began, s.jobs = began, make(chan jobEnd)
	s.finished = s.replay == nil // no second look is needed for the figures, which come from a last one
	s.fitRoles()
	ctx, stop := drainOnSignal(ctx, false, s.abandon)
	defer stop()
	return s.takeOver(func() error {
		if n, err := s.node(ctx, noted); err != nil {
			s.stop(err)
		} else {
			s.run(ctx, n)
		}
		figs := s.figures()
		figs.Nodes = 1
		return s.conclude(figs, s.err)
	})
}

// fitRoles notes the roles, and keeps progress and summary out of the way of records that may reach the terminal.
func (s *solo) fitRoles() {
	for name, r := range s.spec.Roles {
		s.served = append(s.served, plannedNode{runNode, name})
		prints := r.Sink != nil && r.Sink.Stdout
		s.cfg.quiet = s.cfg.quiet || prints
		if prints && !isRegular(s.stdout) || r.Tap != nil && r.Tap.Stdin && isTerminal(onScreen(s.stdin)) {
			s.con.terminal = false
		}
	}
	if s.con.terminal && !s.cfg.again {
		s.total = inputSize(s.spec)
	}
}

// isRegular reports whether w is a regular file.
func isRegular(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	fi, err := f.Stat()
	return err == nil && fi.Mode().IsRegular()
}

// node makes the node with all its roles. noted is the file of lockDir; nil: there is no data dir.
func (s *solo) node(ctx context.Context, noted *os.File) (*node.Node, error) {
	book := admin.NewLogbook(slog.NewTextHandler(s.con, &slog.HandlerOptions{Level: s.cfg.LogLevel}))
	cfg := alone(s.spec, runNode)
	cfg.Secret, _ = hex.DecodeString(s.secret) // newFleet has encoded it
	cfg.Memory, cfg.HTTP, cfg.Socket, cfg.Log, cfg.Logbook = int64(s.cfg.Memory), s.cfg.HTTP, s.socket, slog.New(book), book
	if noted != nil {
		cfg.DataDir, cfg.DeadLetters = filepath.Join(s.cfg.DataDir, runNode), true
		cfg.Broken = func(err error) {
			s.abandon()
			exitBroken(s.con, err)
		}
		if err := s.revise(noted, func() error { return s.apply(ctx, cfg) }); err != nil {
			return nil, err
		}
	}
	return (&here{file: s.spec, funcs: s.cfg.Funcs}).node(cfg, 1)
}

// abandon tidies up before the process ends at once. Any goroutine may call it.
func (s *solo) abandon() {
	_ = os.Remove(s.socket) // it may not be there yet
	s.con.show("")
}

// run runs the node until the fleet stops, or ctx is done and the node has drained.
func (s *solo) run(ctx context.Context, n *node.Node) {
	defer s.con.show("")
	asks, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer s.wg.Wait()
	defer cancel()
	s.wg.Go(func() { // ends with the run
		select {
		case <-ctx.Done():
			s.con.line("weir: interrupted: finishing what is in flight; interrupt again to stop at once")
		case <-asks.Done():
		}
	})
	err := ownError(node.RunToEnd(ctx, n, "", endEvery, func(st api.Status) error { return s.look(asks, st) }))
	st, _ := n.Status(asks) // it fails only if its context has ended
	p := pipelineOf(st, s.spec.Pipeline.Name)
	if p.State != "" {
		s.last, s.exact = st, true
	}
	switch {
	case s.stopping:
		s.err = cmp.Or(s.err, err)
	case p.State == "failed" && p.RecordsIn > 0: // while it drained
		s.stop(s.cfg.failure(p))
	default:
		s.stop(cmp.Or(err, fmt.Errorf("node %s was drained before pipeline %s had finished", runNode, p.Name)))
	}
}

// ownError returns the first part of an error of node.RunToEnd that is not errStopped.
func ownError(err error) error {
	for _, err := range parts(err) {
		if !errors.Is(err, errStopped) {
			return err
		}
	}
	return nil
}

// look takes in a status. The fleet gets one in each pollEvery, as from `up`, and each one that it may have to act on.
func (s *solo) look(ctx context.Context, st api.Status) error {
	p := pipelineOf(st, s.spec.Pipeline.Name)
	s.heldMax = max(s.heldMax, heldBytes(st))
	if p.State == "finished" || p.State == "failed" || time.Since(s.rateAt) >= pollEvery {
		s.onAnswer(answer{status: st})
	}
	if err := s.refused.check(s.spec, s.served, st, time.Now()); err != nil {
		s.stop(err)
	}
	if s.cfg.Submit != "" && !s.hasJob && p.State == "running" && st.Quorum {
		s.hasJob = true
		s.wg.Go(func() { s.runJob(ctx) })
	}
	select {
	case end := <-s.jobs:
		s.onJob(end)
	default:
	}
	if s.stopping {
		return errStopped
	}
	return nil
}
