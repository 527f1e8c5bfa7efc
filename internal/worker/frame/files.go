package frame

import (
	"context"
	"sync/atomic"

	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
)

// Files connects the call of a function to files on disk, for the keys `input: path` and `output: files`.
type Files interface {
	// Attach is called each time that the record is about to be written to a process, and returns fresh files for it.
	Attach(process *proc.Conn) (Attachment, error)
}

// Attachment is what one call gets.
type Attachment struct {
	Path      string // the input file, which replaces the record's body; may be ""
	Directory string // for the output files; may be ""
	// Progress returns a number that changes while the call works. Each change restarts its deadline, and so does a first result
	// other than 0. It is called once for each tick, without a lock.
	Progress func() int64
}

type filesKey struct{}

// WithFiles returns the context with which to submit a single record that has files.
func WithFiles(ctx context.Context, files Files) context.Context {
	return context.WithValue(ctx, filesKey{}, files)
}

// attachedFiles is an Attachment with the last result of its Progress.
type attachedFiles struct {
	Attachment
	lastProgress atomic.Int64
}

func (p *Protocol) usesFiles() bool { return p.cfg.Runner != nil && p.cfg.Runner.UsesFiles }

// attachFiles returns the files of a task, or nil if it has none.
func (s *session) attachFiles(t *pool.Task) (*attachedFiles, error) {
	if !s.usesFiles() {
		return nil, nil
	}
	attachment, err := t.Context().Value(filesKey{}).(Files).Attach(s.conn)
	if err != nil {
		return nil, err
	}
	return &attachedFiles{Attachment: attachment}, nil
}

// recordFileProgress restarts the deadlines of the calls that have made progress with their files. A print counts too,
// unless it may come from another call.
func (s *session) recordFileProgress() {
	if !s.usesFiles() {
		return
	}
	attached, printed := make(map[uint64]*attachedFiles), s.conn.Stderr.BytesPrinted()
	s.mu.Lock()
	if count := len(s.window.calls); printed != s.bytesPrinted && (count == 1 || count > 1 && s.IsSequential()) {
		s.window.recordResponse(0)
	}
	s.bytesPrinted = printed
	for i := range s.window.calls {
		if c := &s.window.calls[i]; c.files != nil {
			attached[c.id] = c.files
		}
	}
	s.mu.Unlock()
	for id, files := range attached {
		if progress := files.Progress(); files.lastProgress.Swap(progress) != progress {
			s.mu.Lock()
			if i := s.window.find(id); i >= 0 {
				s.window.recordResponse(i)
			}
			s.mu.Unlock()
		}
	}
}
