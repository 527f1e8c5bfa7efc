package runner

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"weir/consensus"
	"weir/internal/base/fieldpath"
	"weir/stream"
)

// sinkInput adapts a role's Sink to state.Input, the interface through which a running role (a roleRunner) stores the
// records that it receives. It also decides whether a file sink starts with an empty file. If the sink fails, it
// withdraws the node from the role: the role stops here, and other nodes take over its work.
type sinkInput struct {
	*stream.SinkHandler
	role *roleRunner
}

func newSinkInput(rr *roleRunner) sinkInput {
	// withLocalFlushErrors marks a failed flush as a problem of this node, so that it withdraws instead of failing the run.
	cfg := stream.SinkHandlerConfig{Sink: withLocalFlushErrors(rr.cfg.Sink), Log: rr.Log.With("role", rr.key.Role), Hooks: rr.Hooks}
	return sinkInput{stream.NewSinkHandler(cfg), rr}
}

func (in sinkInput) Attach(inlet *stream.InletConfig) {
	inlet.Handler = in.SinkHandler
	inlet.OnLowWater = in.ForgetBelow // The sink may discard the IDs below each new low-water mark.
	inlet.OnFlush = in.OnFlush()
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
	err := in.SinkHandler.Run(ctx)
	in.role.tryWithdraw(err)
	return err
}

func (in sinkInput) Handlers() []*stream.SinkHandler { return []*stream.SinkHandler{in.SinkHandler} }

// Missing returns how often lines have lacked each field path that the sink reads.
func (in sinkInput) Missing() []fieldpath.Count {
	if counter, ok := in.role.cfg.Sink.(fieldpath.MissingCounter); ok {
		return counter.Missing()
	}
	return nil
}

func (in sinkInput) Close() error { return in.role.cfg.Sink.Close() }

// openFile starts a file sink. The sink empties its file unless the Raft log says that this run of the pipeline has
// already opened it. The log is updated after the sink has started, and before it accepts a record. A sink that is
// killed at any moment therefore neither keeps the output of another run, nor loses any output of this one.
//
// The log identifies a file by role and path, both absolute and relative to the pipeline file. It does not use the
// node, because a node without a data directory has a new name after a restart. Files with the same path on two
// machines thus count as one, and the later one may not be emptied. A path that contains {node} avoids that.
func (in sinkInput) openFile(sink stream.FileSink) error {
	rr := in.role
	path, err := filepath.Abs(sink.Path())
	if err != nil {
		return fmt.Errorf("find the file of role %s: %w", rr.key.Role, err)
	}
	file := sinkFile{rr.key.Role, path, rr.cfg.Dir}
	var opened bool
	var rejection error
	isDecided := func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		if opened = file.wasOpened(p); !opened {
			rejection = p.MayOpen() // fails if the pipeline has reached its limit of opened files
		}
		return opened || rejection != nil
	}
	// Wait until the state settles the question, or is known to be recent because it mentions this incarnation of the node.
	// A state loaded from disk may lack the files that the node's previous incarnation opened.
	for {
		changed := rr.Consensus.Changed()
		if s := rr.Consensus.State(); isDecided(s) || isStateCurrent(s, rr.Self) || s.HasLeft(rr.Self.ID, rr.Self.Boot) {
			break
		}
		select {
		case <-changed:
		case <-rr.ctx.Done():
			return context.Cause(rr.ctx)
		}
	}
	if rejection != nil {
		return rejection
	}
	// Insist retries while the sink's store is unavailable.
	err = in.Insist(rr.ctx, func() error {
		err := sink.Begin(rr.ctx, !opened)                                // The second argument tells the sink to empty the file.
		if _, isOSError := errors.AsType[syscall.Errno](err); isOSError { // Damaged output is not specific to this machine, and must still fail the run.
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
	entry, missing := file.missingOpening(p)
	if !missing {
		return nil
	}
	var rejection error
	err := rr.Consensus.ProposeUntil(rr.ctx, consensus.Open(rr.key.Pipeline, entry), func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		_, logged := p.OpenedBy(entry.File)
		if !logged {
			rejection = p.MayOpen()
		}
		return logged || rejection != nil
	})
	// The position file is this node's local copy of the log's checkpoints and opened files.
	return errors.Join(err, rejection, rr.positionFile.save())
}
