package runner

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"golang.org/x/sync/errgroup"

	"weir/consensus/state"
	"weir/internal/base/fieldpath"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/jobs"
	"weir/node/internal/membership"
	"weir/stream"
	"weir/stream/receive"
	"weir/stream/sinkhandler"
)

// sinkInput adapts a role's Sink to state.Input, the interface through which a running role (a roleRunner) stores the
// records that it receives. It also decides whether a file sink starts with an empty file. If the sink fails, it
// withdraws the node from the role: the role stops here, and other nodes take over its work.
type sinkInput struct {
	*sinkhandler.Handler
	role *roleRunner
}

func newSinkInput(rr *roleRunner) sinkInput {
	// Mark a failed flush as a problem of this node, so that the node withdraws from the role instead of failing the run.
	cfg := sinkhandler.Config{Sink: withLocalFlushErrors(rr.cfg.Sink), Log: rr.Log.With("role", rr.key.Role), Hooks: rr.Hooks}
	return sinkInput{sinkhandler.New(cfg), rr}
}

func (in sinkInput) Attach(inlet *receive.InletConfig) {
	inlet.Handler = in.Handler
	inlet.OnLowWater = in.ForgetBelow // The sink may remove the IDs below each new low-water mark from its dedup set.
	inlet.OnFlush = in.OnFlush()
	if inlet.Assembly != nil && inlet.Assembly.IsImplied {
		p, _ := in.role.Consensus.State().Pipeline(in.role.key.Pipeline)
		inlet.Assembly, inlet.AllowsOvertaking = new(*inlet.Assembly), in.AllowsOvertaking
		inlet.Assembly.JobSource = jobs.SourceOf(p.Pipeline)
	}
}

// Begin opens the file of the sink, if it has one.
func (in sinkInput) Begin(context.Context) error {
	if sink, ok := in.role.cfg.Sink.(stream.FileSink); ok {
		return in.openFile(sink)
	}
	return nil
}

// Run runs the sink's background work. If that fails and other nodes can take over, this node withdraws from the role.
func (in sinkInput) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return in.Handler.Run(ctx) })
	if sink, ok := in.role.cfg.Sink.(connector.Publisher); ok {
		group.Go(func() error { return sink.PublishOutputs(ctx) })
	}
	err := group.Wait()
	in.role.tryWithdraw(err)
	return err
}

func (in sinkInput) Handlers() []*sinkhandler.Handler { return []*sinkhandler.Handler{in.Handler} }

// Missing returns, for each JSON field that the sink reads, how many lines did not have it.
func (in sinkInput) Missing() []fieldpath.Count {
	if counter, ok := in.role.cfg.Sink.(fieldpath.MissingCounter); ok {
		return counter.Missing()
	}
	return nil
}

// Close closes the sink. One that holds its output back until then first learns whether the pipeline has failed.
func (in sinkInput) Close() error {
	p, _ := in.role.Consensus.State().Pipeline(in.role.key.Pipeline)
	if sink, ok := in.role.cfg.Sink.(interface{ AbandonOutput() }); ok && p.Failed != nil {
		sink.AbandonOutput()
	}
	return in.role.cfg.Sink.Close()
}

// openFile starts a file sink. The first start in a run of the pipeline must empty the file, and later starts must not, so
// the Raft log records which files the run has opened. That entry is written after the sink has emptied the file, and
// before it accepts a record. If the sink is killed before the entry is written, emptying the file again loses nothing.
// If it is killed afterwards, the file contains only the output of this run.
//
// The log identifies a file by its role and its absolute path. It also stores the path relative to the pipeline file,
// which still matches after their directory is moved. It does not store the node, because a node without a data directory
// has a new name after a restart. Files with the same path on two machines thus count as one, so the machine that starts
// later might keep its file's old content. A path that contains {node} avoids that.
func (in sinkInput) openFile(sink stream.FileSink) error {
	rr := in.role
	path, err := filepath.Abs(sink.Path())
	if err != nil {
		return fmt.Errorf("find the file of role %s: %w", rr.key.Role, err)
	}
	file := sinkFile{rr.key.Role, path, rr.cfg.Dir}
	var opened bool
	var rejection error
	isOpenedOrRejected := func(s *state.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		if opened = file.wasOpened(p); !opened {
			rejection = p.MayOpen() // fails if the pipeline has reached its limit of opened files
		}
		return opened || rejection != nil
	}
	// The local state may have been loaded from disk, and lack the files that the node's previous incarnation opened. So
	// conclude that the file is new only from a recent state, which is one that mentions this incarnation of the node.
	err = wait.Until(rr.ctx, rr.Consensus.Changed, func() bool {
		s := rr.Consensus.State()
		return isOpenedOrRejected(s) || membership.IsCurrent(s, rr.Self) || s.HasLeft(rr.Self.ID, rr.Self.Boot)
	})
	if err != nil {
		return err
	}
	if rejection != nil {
		return rejection
	}
	// RetryWhileUnavailable retries the function, with backoff, while the sink's destination is unavailable.
	err = in.RetryWhileUnavailable(rr.ctx, func() error {
		err := sink.Begin(rr.ctx, !opened) // The second argument tells the sink to empty the file.
		if platform.IsOutOfDescriptors(err) {
			return stream.Retry(0, err)
		}
		// An error from the operating system may be specific to this machine, so let other nodes try. Any other error, such as
		// damaged output, must fail the run.
		if _, isOSError := errors.AsType[syscall.Errno](err); isOSError {
			rr.tryWithdraw(err)
		}
		return err
	})
	if err != nil {
		return err
	}
	if !opened {
		return in.proposeFileOpened(file)
	}
	// The file was opened before, so the sink need not wait for a leader. The log may still lack the file's relative path,
	// which is proposed in the background. The goroutine runs at most until rr.ctx is done.
	rr.group.Go(func() { _ = in.proposeFileOpened(file) })
	return nil
}

// proposeFileOpened records in the log that the sink has opened a file, unless the log already has the file under both
// its absolute and its relative path.
func (in sinkInput) proposeFileOpened(file sinkFile) error {
	rr := in.role
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	entry, missing := file.missingOpening(p) // the entry that the log still needs for this file
	if !missing {
		return nil
	}
	var rejection error
	err := rr.Consensus.ProposeUntil(rr.ctx, state.Open(rr.key.Pipeline, entry), func(s *state.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		_, logged := p.OpenedBy(entry.File)
		if !logged {
			rejection = p.MayOpen()
		}
		return logged || rejection != nil
	})
	// A node may keep a copy of the log's checkpoints and opened files on its own disk, in positionFile. Update that too.
	return errors.Join(err, rejection, rr.positionFile.Save())
}
