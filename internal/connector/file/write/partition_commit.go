package write

import (
	"context"
	"errors"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/stream"
)

// Buffered implements stream.BufferedSink.
func (s *partitionedSink) Buffered() (bytes int, due time.Time) { return s.bufferedBytes, s.flushAt }

// Flush implements stream.BufferedSink. It stores all buffered Writes if all is set, and returns how many are not stored
// yet. Without all, a sink may store just the Writes that it considers ready. This sink then stores none, because the
// lines of different Writes are mixed in the same buffers.
func (s *partitionedSink) Flush(ctx context.Context, all bool) (unstored int, err error) {
	clear(s.rejectedLines)
	if !all || len(s.dedupUpdates) == 0 || s.fatalErr != nil {
		return len(s.dedupUpdates), s.fatalErr
	}
	startedAt := time.Now()
	if err := s.commitBuffered(ctx); err != nil {
		return len(s.dedupUpdates), s.classifyError(err)
	}
	s.linger = LingerAfter(time.Since(startedAt))
	s.resetBuffers()
	return 0, nil
}

// commitBuffered stages, commits and publishes the buffered rows. After a failed attempt it first recovers as from a
// crash, which also shows whether that attempt got as far as its commit.
func (s *partitionedSink) commitBuffered(ctx context.Context) error {
	m := &s.manifest
	if s.attemptedCommit == 0 {
		s.inferAndDrainSample()
		err := s.checkSchema(ctx)
		if err != nil {
			return err
		}
		files, isLocal := s.target.(*partitionedFileSink)
		if isLocal && s.hasWidened {
			if err := files.widenStoredFiles(ctx); err != nil {
				return err
			}
			s.hasWidened = false
		}
		if s.fatalErr == nil {
			s.fatalErr = s.encodeBuffers()
		}
		if s.fatalErr != nil {
			return s.fatalErr
		}
		s.attemptedCommit = m.Commit + 1
	} else if err := s.recoverOutputs(ctx); err != nil || m.Commit == s.attemptedCommit {
		return err
	}
	if err := s.target.stage(ctx, s.dirty); err != nil {
		return err
	}
	if s.encoding != nil {
		m.Schema, m.Columns = s.encoding.Schema(), columnsClosed
	}
	if s.hasOpenColumns {
		m.Columns = s.openState()
	}
	if err := m.commit(s.dedupUpdates); err != nil {
		return err
	}
	return s.publish(ctx)
}

// encodeBuffers finishes the row buffers of all dirty partitions in parallel.
func (s *partitionedSink) encodeBuffers() error {
	var g errgroup.Group
	g.SetLimit(platform.WorkerCount())
	for _, p := range s.dirty {
		if narrow, late := p.buffers, p.late; late != nil {
			p.encoded, p.buffers, p.late = make([][]byte, 1), nil, nil
			g.Go(func() (err error) {
				p.encoded[0], err = late.finishAfter(narrow, s.encoding.(connector.WideningEncoding))
				return explainConversion(err)
			})
			continue
		}
		p.encoded = make([][]byte, len(p.buffers))
		for i, rows := range p.buffers {
			g.Go(func() (err error) {
				p.encoded[i], err = rows.Finish()
				return err
			})
		}
		p.buffers = nil
	}
	return g.Wait()
}

// splitIntoFiles turns the encoded data of a partition into the contents of new files or objects, each within the
// size limit.
func (s *partitionedSink) splitIntoFiles(format textformat.Format, data [][]byte, documents textformat.DocumentSpans) (bodies [][]byte) {
	if s.cfg.Encoding != nil { // Each Parquet buffer is already a complete file.
		return data
	}
	for text := data[0]; len(text) > 0; {
		var body []byte
		body, text = format.FitLines(text, documents, s.maxOutputBytes, true) // true: a new file, which gets the header
		bodies = append(bodies, body)
	}
	return bodies
}

// resetBuffers discards everything that was buffered since the last Flush.
func (s *partitionedSink) resetBuffers() {
	s.spareBuffers = make(map[*partition][]byte)
	for _, p := range s.dirty {
		if !s.immutableFiles && len(p.encoded) > 0 && cap(p.encoded[0]) <= maxSpareBufferRatio*len(p.encoded[0]) {
			s.spareBuffers[p] = p.encoded[0]
		}
		p.buffers, p.late = nil, nil
		p.encoded, p.documents = nil, textformat.DocumentSpans{}
		p.isDirty = false
	}
	clear(s.workerChunks[:])
	s.sample = rowSample{}
	s.dirty = nil
	s.dedupUpdates = nil
	s.bufferedBytes = 0
	s.flushAt = time.Time{}
	s.attemptedCommit = 0
}

// classifyError turns a system call error into a stream.Retry if the disk is full, and otherwise into a *DiskError that
// stops the run. It leaves other errors, and those that are already classified, unchanged.
func (s *partitionedSink) classifyError(err error) error {
	if _, isDiskErr := errors.AsType[syscall.Errno](err); !isDiskErr || errors.As(err, new(*stream.ConfigError)) {
		return err
	}
	if _, retry := stream.RetryAfter(err); retry {
		return err
	}
	return diskio.ClassifyDiskError(s.cfg.Template, err)
}
