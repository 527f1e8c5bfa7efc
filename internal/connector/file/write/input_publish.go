package write

// This file publishes the outputs of a perInputSink whose inputs are acked, many at a time:
//
//  1. Complete each staged file, and commit it as final.
//  2. Rename the files into place. An empty one that would replace rows is withheld instead, since all its lines may have failed.
//  3. Store the outputs in the table, and their inputs as done.
//  4. Append Finish to the log, and drop the outputs from the manifest.
//
// After a crash, the steps are repeated for each acked input without a Finish, and all of them are idempotent.

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/connector/filetable"
	"weir/stream"
)

const (
	// publishPollInterval is how often the sink looks for acked inputs. A poll costs two calls of stat.
	publishPollInterval = 5 * time.Millisecond
	// maxPublishedAtOnce limits for how long publishing keeps a Write waiting. That many outputs share a few syncs.
	maxPublishedAtOnce = 1024
)

// PublishOutputs implements connector.Publisher.
func (s *perInputSink) PublishOutputs(ctx context.Context) error {
	for {
		s.mu.Lock()
		hasMore, err := s.publishAcked(ctx)
		s.mu.Unlock()
		delay := publishPollInterval
		if _, isTransient := stream.RetryAfter(err); isTransient {
			s.cfg.Log.Warn("sink is waiting", "role", s.cfg.Role, "err", err)
			delay = maxLinger
		} else if err != nil {
			return err
		} else if hasMore {
			delay = 0
		}
		if err := wait.Sleep(ctx, delay); err != nil {
			return err
		}
	}
}

// publishAcked publishes some of the outputs whose inputs are acked, and reports whether more are waiting. The caller must hold s.mu.
func (s *perInputSink) publishAcked(ctx context.Context) (hasMore bool, _ error) {
	if s.outputs == nil { // The sink has not begun.
		return false, nil
	}
	if err := s.followLog(); err != nil || s.log == nil {
		return false, s.classifyError(err)
	}
	end := min(s.finishedAcks+maxPublishedAtOnce, len(s.log.Acked))
	var outputs []*stagedOutput
	for _, input := range s.log.Acked[s.finishedAcks:end] {
		if !slices.Contains(input.FinishedBy, s.cfg.Role) {
			outputs = append(outputs, s.outputOf(input))
		}
	}
	if len(outputs) > 0 {
		if err := s.publish(ctx, outputs); err != nil {
			return false, s.classifyError(err)
		}
	}
	s.finishedAcks = end
	return end < len(s.log.Acked), nil
}

func (s *perInputSink) publish(ctx context.Context, outputs []*stagedOutput) error {
	previous := make(map[string]filetable.Output, len(outputs)) // by location
	err := s.cfg.FileTable.View(func(tx *filetable.Tx) {
		for _, o := range outputs {
			previous[o.location], _ = tx.Output(o.location)
		}
	})
	if err != nil {
		return err
	}
	// Rows that cannot be encoded would fail every later run, even after their input was corrected. They count as lost instead.
	var encodingErr error
	var once sync.Once
	err = s.commit(outputs, func(o *stagedOutput) error {
		err := o.finalize(ctx, previous[o.location])
		if _, isDiskErr := errors.AsType[syscall.Errno](err); err == nil || isDiskErr || ctx.Err() != nil {
			return err
		}
		once.Do(func() { encodingErr = err })
		o.state.IsLost = true
		return nil
	}, nil)
	if err = cmp.Or(err, encodingErr); err != nil {
		return err
	}
	complete := slices.DeleteFunc(slices.Clone(outputs), func(o *stagedOutput) bool { return o.state.IsLost })
	if err := s.moveIntoPlace(complete); err != nil {
		return err
	}
	if err := s.cfg.FileTable.Update(func(tx *filetable.Tx) { s.storeResults(tx, complete) }); err != nil {
		return err
	}
	for _, o := range outputs {
		if err := s.log.AppendFinish(o.input.Index, s.cfg.Role, o.state.IsLost); err != nil {
			return err
		}
	}
	if err := s.log.Sync(); err != nil {
		return err
	}
	for _, o := range outputs {
		s.compareSchema(o)
		if o.state.IsLost || o.state.HasNoFile || o.state.IsWithheld {
			o.replacedPaths = append(o.replacedPaths, o.path())
			o.removeReplacedFiles()
		}
		delete(s.outputs, o.input.Index)
		delete(s.dirty, o.input.Index)
		delete(s.manifest.Staged, o.input.Index)
	}
	return s.saveManifest(s.manifest)
}

// moveIntoPlace durably gives each final output its name, or removes the earlier file of an output that has none.
func (s *perInputSink) moveIntoPlace(outputs []*stagedOutput) error {
	root, dirs := filepath.Dir(s.stagingDir), make(map[string]bool)
	for _, o := range outputs {
		if o.state.IsWithheld {
			if err := o.readEmptyContent(); err != nil {
				return err
			}
			continue
		}
		dir := filepath.Dir(o.location)
		var err error
		if o.state.HasNoFile {
			if err = os.Remove(o.location); errors.Is(err, fs.ErrNotExist) {
				continue
			}
		} else if err = (osDisk{skipSync: true}).MkdirAll(dir); err == nil {
			if err = os.Rename(o.path(), o.location); errors.Is(err, fs.ErrNotExist) && !(osDisk{}).Exists(o.path()) {
				// Either the file was renamed before a crash, or the directory was removed.
				published, statErr := os.Lstat(o.location)
				err, o.state.IsLost = nil, statErr != nil || published.Size() != o.state.Size
			}
		}
		if linkErr, ok := errors.AsType[*os.LinkError](err); ok {
			return &fs.PathError{Op: linkErr.Op, Path: o.location, Err: linkErr.Err}
		} else if err != nil {
			return err
		}
		for ; !dirs[dir] && len(dir) >= len(root); dir = filepath.Dir(dir) { // A new directory needs its parent synced too.
			dirs[dir] = true
		}
	}
	return s.syncPaths(nil, slices.Collect(maps.Keys(dirs)))
}

// storeResults records the outputs as those of the present version of their inputs.
func (s *perInputSink) storeResults(tx *filetable.Tx, outputs []*stagedOutput) {
	// bbolt is slow to insert many keys out of order.
	for _, o := range slices.SortedFunc(slices.Values(outputs), func(a, b *stagedOutput) int { return a.input.Index - b.input.Index }) {
		if o.state.IsLost {
			continue
		}
		in, version := o.input, filetable.Version{ReadAt: s.log.StartedAt, Digest: xxh3.Hash(o.input.Schema)}
		tx.PutOutput(filetable.Output{Location: o.location, Source: in.Path, IsFromFile: true, Version: version,
			IsPerInput: true, HasNoFile: o.state.HasNoFile, HasNoRows: o.state.HasNoRows && !o.state.IsWithheld,
			IsWithheld: o.state.IsWithheld, AwaitsCheck: o.state.IsWithheld, EmptyContent: o.emptyContent})
		tx.PutInput(s.cfg.InputTap, in.Path, filetable.Input{Version: version, Status: filetable.Done, Fingerprint: in.Fingerprint,
			Size: in.Size, CRC: in.CRC})
	}
}

// compareSchema warns if an output has other columns than the one before it, which may be from an earlier run.
func (s *perInputSink) compareSchema(o *stagedOutput) {
	m := &s.manifest
	if o.typesDigest == 0 || o.state.IsLost {
		return
	}
	if m.LastTypes != 0 && m.LastTypes != o.typesDigest && string(m.LastOutput) != o.location && !s.warnedOfSchemas {
		s.warnedOfSchemas = true
		remedy := "list them under columns on the sink"
		if s.cfg.CSV {
			remedy = "list them under header on the sink"
		}
		s.cfg.Log.Warn("outputs have different columns or types, but readers expect one schema", "role", s.cfg.Role,
			"file", o.location, "other", string(m.LastOutput), "remedy", remedy)
	}
	m.LastTypes, m.LastOutput = o.typesDigest, []byte(o.location)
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
