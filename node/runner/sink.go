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

// sinkInput is the state.Input of a role with a Sink.
type sinkInput struct {
	*stream.SinkHandler
	rr *roleRun
}

func newSinkInput(rr *roleRun) sinkInput {
	cfg := stream.SinkHandlerConfig{Sink: withLocalFlush(rr.cfg.Sink), Log: rr.Log.With("role", rr.key.Role), Hooks: rr.Hooks}
	return sinkInput{stream.NewSinkHandler(cfg), rr}
}

func (in sinkInput) Attach(inlet *stream.InletConfig) {
	inlet.Handler = in.SinkHandler
	inlet.OnLowWater = in.ForgetBelow
	inlet.OnFlush = in.OnFlush()
}

// Begin opens the file of the sink, if it has one.
func (in sinkInput) Begin(context.Context) error {
	if sink, ok := in.rr.cfg.Sink.(stream.FileSink); ok {
		return in.openFile(sink)
	}
	return nil
}

// Run leaves the role to other nodes if the sink fails, and they can take it.
func (in sinkInput) Run(ctx context.Context) error {
	err := in.SinkHandler.Run(ctx)
	in.rr.withdraw(err)
	return err
}

func (in sinkInput) Handlers() []*stream.SinkHandler { return []*stream.SinkHandler{in.SinkHandler} }

func (in sinkInput) Missing() []fieldpath.Count {
	if counter, ok := in.rr.cfg.Sink.(fieldpath.MissingCounter); ok {
		return counter.Missing()
	}
	return nil
}

func (in sinkInput) Close() error { return in.rr.cfg.Sink.Close() }

// openFile begins a sink, which is fresh unless the log says that this run of the pipeline has opened its file. The log learns of that
// after the sink has begun, and before it takes a record. So a sink that is killed at any moment neither keeps the output of another
// run nor loses any of this one.
//
// The log knows a file by role and path, also relative to the pipeline file, since a node without a data dir has another name after a restart. Files with the same path on
// two machines count as one, and the later one may not be emptied. A path with {node} in it avoids that.
func (in sinkInput) openFile(sink stream.FileSink) error {
	rr := in.rr
	path, err := filepath.Abs(sink.Path())
	if err != nil {
		return fmt.Errorf("find the file of role %s: %w", rr.key.Role, err)
	}
	file := output{rr.key.Role, path, rr.cfg.Dir}
	var opened bool
	var refused error
	decided := func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		if opened = file.opened(p); !opened {
			refused = p.MayOpen()
		}
		return opened || refused != nil
	}
	for { // A saved State may lack what the last start of the node has opened.
		changed := rr.Consensus.Changed()
		if s := rr.Consensus.State(); decided(s) || current(s, rr.Self) || s.HasLeft(rr.Self.ID, rr.Self.Boot) {
			break
		}
		select {
		case <-changed:
		case <-rr.ctx.Done():
			return context.Cause(rr.ctx)
		}
	}
	if refused != nil {
		return refused
	}
	err = in.Insist(rr.ctx, func() error {
		err := sink.Begin(rr.ctx, !opened)
		if _, ofMachine := errors.AsType[syscall.Errno](err); ofMachine { // Damaged output must still stop the run.
			rr.withdraw(err)
		}
		return err
	})
	if err != nil {
		return err
	}
	if !opened {
		return in.noteOpening(file)
	}
	rr.group.Go(func() { _ = in.noteOpening(file) }) // ended by rr.ctx; a sink that continues waits for no leader
	return nil
}

// noteOpening tells the log what it lacks of a file that the sink has begun.
func (in sinkInput) noteOpening(file output) error {
	rr := in.rr
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	ours, lacks := file.opening(p)
	if !lacks {
		return nil
	}
	var refused error
	err := rr.Consensus.ProposeUntil(rr.ctx, consensus.Open(rr.key.Pipeline, ours), func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		_, noted := p.OpenedBy(ours.File)
		if !noted {
			refused = p.MayOpen()
		}
		return noted || refused != nil
	})
	return errors.Join(err, refused, rr.positions.save())
}
