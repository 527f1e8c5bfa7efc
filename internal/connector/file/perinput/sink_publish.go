package perinput

// This file publishes the outputs of a sink whose inputs are acked, many at a time:
//
//  1. Complete each staged file, and commit it as final. The manifest then has the step of a Publication for it.
//  2. Apply those steps. A file that would replace rows is withheld instead (withheld.go).
//  3. Store the outputs in the table, and their inputs as done.
//  4. Log "finish", and drop the outputs from the manifest.
//
// After a crash, the steps are repeated for each acked input without a "finish", and all of them are idempotent.

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"syscall"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/write"
	"weir/internal/connector/filetable"
	"weir/internal/failure/exitcode"
	"weir/stream"
)

// maxPublishedAtOnce limits for how long publishing keeps a Write waiting. That many outputs share a few syncs.
const maxPublishedAtOnce = 1024

// PublishOutputs implements connector.Publisher.
func (s *sink) PublishOutputs(ctx context.Context) error {
	for {
		s.mu.Lock()
		hasMore, err := s.publishAcked(ctx)
		s.mu.Unlock()
		delay := pollInterval
		if _, isTransient := stream.RetryAfter(err); isTransient {
			s.cfg.Log.Warn("sink is waiting", "role", s.cfg.Role, "err", err)
			delay = write.MaxLinger
		} else if err != nil {
			return err
		} else if hasMore {
			delay = 0
		} else if s.self.isCalledBy(s.cfg.InputTap) {
			_ = wait.For(ctx, s.self.called) // Sleep returns the same error.
		}
		if err := wait.Sleep(ctx, delay); err != nil {
			return err
		}
	}
}

// publishAcked publishes some of the outputs whose inputs are acked, and reports whether more are waiting. The caller must hold s.mu.
func (s *sink) publishAcked(ctx context.Context) (hasMore bool, _ error) {
	if s.outputs == nil { // The sink has not begun.
		return false, nil
	}
	if err := s.followLog(); err != nil || s.log == nil {
		return false, s.classifyError(err)
	}
	end := min(s.finishedAcks+maxPublishedAtOnce, len(s.log.acked))
	if s.awaitsColumns() {
		end = min(end, s.finishedAcks+1)
	}
	var outputs []*stagedOutput
	for _, input := range s.log.acked[s.finishedAcks:end] {
		if !slices.Contains(input.finishedBy, s.cfg.Role) {
			outputs = append(outputs, s.outputOf(input))
		}
	}
	if len(outputs) > 0 {
		if err := s.publish(ctx, outputs); err != nil {
			return false, s.classifyError(err)
		}
	}
	if s.finishedAcks < end {
		s.finishedAcks = end
		s.self.wakeOthers()
	}
	return end < len(s.log.acked), nil
}

func (s *sink) publish(ctx context.Context, outputs []*stagedOutput) error {
	previous := make(map[string]filetable.Output, len(outputs)) // by location
	err := s.cfg.FileTable.View(func(tx *filetable.Tx) {
		for _, o := range outputs {
			previous[o.location], _ = tx.Output(o.location)
		}
	})
	if err != nil {
		return err
	}
	// Rows that cannot be encoded, or a name that cannot be created, would fail every later run, even after the input was corrected.
	// Such an output counts as lost instead.
	var outputErr error
	var once sync.Once
	err = s.commit(outputs, func(o *stagedOutput) error {
		err := o.finalize(ctx, previous[o.location])
		if _, isDiskErr := errors.AsType[syscall.Errno](err); isDiskErr || err != nil && ctx.Err() != nil {
			return err
		} else if err == nil {
			err = o.publication().Check()
		}
		if _, isTransient := stream.RetryAfter(err); err == nil || isTransient || errors.Is(err, syscall.ENOSPC) {
			return err
		}
		if o.state.IsLost = true; !errors.Is(err, publish.ErrLost) { // The tap reports or repairs a loss.
			once.Do(func() { outputErr = err })
		}
		if stream.ExitCode(err) == exitcode.Data {
			o.dataError = err.Error()
		}
		return nil
	}, nil)
	if err != nil {
		return err
	}
	var all publish.Publication
	for _, o := range outputs {
		if o.state.IsWithheld {
			publish.InheritAttributes(o.path(), o.location)
		}
		all.Add(o.publication())
	}
	if err := all.Apply(); err != nil {
		return err
	}
	if err := s.cfg.FileTable.Update(func(tx *filetable.Tx) { s.storeResults(tx, outputs) }); err != nil {
		return err
	}
	for _, o := range outputs {
		finish := logEntry{Kind: kindFinish, Index: o.input.index, Sink: s.cfg.Role, IsLost: o.state.IsLost, DataError: o.dataError}
		if err := s.log.append(finish); err != nil {
			return err
		}
	}
	if err := s.log.sync(); err != nil {
		return err
	}
	for _, o := range outputs {
		s.recordColumns(o)
		hasWithheldFile := o.state.IsWithheld && !o.state.HasNoFile
		if previous[o.location].IsWithheld && !hasWithheldFile && !o.state.IsLost {
			_ = RemoveWithheldFile(s.cfg.FileTable, o.location) // A file that stays is hidden, and the table no longer refers to it.
		}
		if o.state.IsLost || o.state.HasNoFile {
			o.replacedPaths = append(o.replacedPaths, o.path())
			o.removeReplacedFiles()
		}
		delete(s.outputs, o.input.index)
		delete(s.dirty, o.input.index)
		delete(s.manifest.Staged, o.input.index)
	}
	return cmp.Or(s.saveManifest(s.manifest), outputErr)
}

// storeResults records the outputs as those of the present version of their inputs.
func (s *sink) storeResults(tx *filetable.Tx, outputs []*stagedOutput) {
	// bbolt is slow to insert many keys out of order.
	for _, o := range slices.SortedFunc(slices.Values(outputs), func(a, b *stagedOutput) int { return a.input.index - b.input.index }) {
		if o.state.IsLost {
			continue
		}
		in, version := o.input, filetable.Version{ReadAt: s.log.StartedAt, Digest: xxh3.Hash(o.input.schema)}
		out := filetable.Output{Location: o.location, Source: in.Path, IsFromFile: true, Version: version, IsPerInput: true,
			HasNoFile: o.state.HasNoFile, HasNoRows: o.state.HasNoRows}
		if o.state.IsWithheld {
			published, _ := tx.Output(o.location)
			out.IsWithheld, out.AwaitsCheck, out.HasNoRows, out.DeadLines = true, true, false, published.DeadLines
			out.Result = filetable.Result{IsStored: true, HasNoRows: o.state.HasNoRows, Stamp: o.state.Stamp}
		}
		tx.PutOutput(out)
		tx.PutInput(s.cfg.InputTap, in.Path, filetable.Input{Version: version, Status: filetable.Done, Fingerprint: in.Fingerprint,
			Size: in.size, CRC: in.crc})
	}
}

// withoutRepeatedMessages returns a logger that logs each message once for each column. The encoder of every input would
// otherwise repeat the same warnings.
func withoutRepeatedMessages(log *slog.Logger) *slog.Logger {
	return slog.New(firstMessageHandler{cmp.Or(log, slog.New(slog.DiscardHandler)).Handler(), new(sync.Map)})
}

type firstMessageHandler struct {
	slog.Handler
	logged *sync.Map
}

func (h firstMessageHandler) Handle(ctx context.Context, r slog.Record) error {
	key := r.Message
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "column" {
			key += a.Value.String()
		}
		return true
	})
	if _, isRepeated := h.logged.LoadOrStore(key, true); isRepeated {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h firstMessageHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return firstMessageHandler{h.Handler.WithAttrs(attrs), h.logged}
}
