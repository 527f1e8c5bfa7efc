package largefile

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/fileref"
	"weir/internal/ship"
	"weir/stream"
)

const (
	// minFreeBytes is the free space below which a disk counts as full, because a program's writes may have failed.
	minFreeBytes = 64 << 10
	// maxBacklogWait limits AwaitBacklog. An output that nobody reads, such as a duplicate, leaves the backlog only with
	// its ack, and a buffered sink may hold that ack until more input arrives.
	maxBacklogWait = time.Minute
	// haltPollInterval is how often AwaitBacklog checks whether the role has halted.
	haltPollInterval = 100 * time.Millisecond
)

// Workspace is the scratch directory for one run of a program. One goroutine at a time may use it. Its errors have a class
// of the data path.
type Workspace struct {
	scope   *Scope
	scratch *ship.Scratch
	dir     string
	// refs counts the handler until Close, and the published outputs until their ack. At zero, dir is deleted.
	refs    atomic.Int32
	outputs []Output // those that Publish has registered
}

// Output is a file in a workspace that can be sent by reference.
type Output struct {
	Path   string
	Digest string // "" if the file has yet to be hashed
}

// NewWorkspace creates an empty workspace.
func (s *Scope) NewWorkspace(ctx context.Context) (w *Workspace, err error) {
	w = &Workspace{scope: s}
	w.refs.Store(1)
	if w.scratch, err = s.openScratch(ctx); err == nil {
		w.dir, err = os.MkdirTemp(w.scratch.Dir, "")
	}
	if err != nil {
		return nil, s.scratchError(err)
	}
	return w, nil
}

// NewOutputDir returns an empty directory, which replaces any earlier one.
func (w *Workspace) NewOutputDir() (string, error) {
	dir := filepath.Join(w.dir, "out")
	w.scratch.Remove(dir)
	return dir, w.scope.scratchError(os.Mkdir(dir, 0o700))
}

// WriteOutput stores the content of r as a file, which replaces any earlier one.
func (w *Workspace) WriteOutput(ctx context.Context, r io.Reader) (Output, error) {
	out := Output{Path: filepath.Join(w.dir, "stdout")}
	f, err := os.Create(out.Path)
	if err == nil {
		out.Digest, err = hashContent(ctx, io.TeeReader(r, f))
		closeErr := f.Close()
		err = cmp.Or(err, closeErr)
	}
	return out, w.scope.scratchError(err)
}

// CheckSpace returns an error if the disk is full, or if wasFull says that it has been.
func (w *Workspace) CheckSpace(wasFull bool) error {
	if wasFull || w.scratch.FreeBytes() < minFreeBytes {
		return w.scope.scratchError(&os.PathError{Op: "write to", Path: w.scratch.Dir, Err: syscall.ENOSPC})
	}
	return nil
}

// Publish serves outputs until the record of em is acked, and returns their references. It may be called once.
func (w *Workspace) Publish(ctx context.Context, em fileref.Retainer, outputs []Output) ([]fileref.Ref, error) {
	scope, service := w.scope, w.scope.service
	refs := make([]fileref.Ref, len(outputs))
	for i := range outputs {
		var err error
		refs[i], err = w.outputRef(ctx, &outputs[i])
		if err != nil {
			return nil, scope.scratchError(err)
		}
	}
	w.outputs = outputs
	w.refs.Add(1)
	scope.mu.Lock()
	scope.workspaces[w], scope.backlog[w] = true, true
	scope.mu.Unlock()
	service.mu.Lock()
	for _, out := range outputs {
		service.outputs[out.Digest] = append(service.outputs[out.Digest], outputFile{out.Path, w})
	}
	service.mu.Unlock()
	release := sync.OnceFunc(w.releaseOutputs)
	if err := em.RetainFiles(release); err != nil {
		release()
		return nil, stream.Poison(err)
	}
	return refs, nil
}

// outputRef returns the reference to out, and fills in its digest.
func (w *Workspace) outputRef(ctx context.Context, out *Output) (fileref.Ref, error) {
	f, err := os.Open(out.Path)
	if err != nil {
		return fileref.Ref{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err == nil && out.Digest == "" {
		out.Digest, err = hashContent(ctx, f)
	}
	if err != nil {
		return fileref.Ref{}, err
	}
	return w.scope.service.newRef(fileref.Output, info.Size(), out.Digest, versionOf(info)), nil
}

// releaseOutputs is called at the ack. It works in the background, since deleting a large file takes long.
func (w *Workspace) releaseOutputs() {
	s := w.scope
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		delete(s.workspaces, w)
		s.background.Go(func() {
			w.unregister()
			w.unref()
		})
	}
}

// unregister stops serving the outputs.
func (w *Workspace) unregister() {
	w.leaveBacklog()
	s := w.scope.service
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, out := range w.outputs {
		s.outputs[out.Digest] = slices.DeleteFunc(s.outputs[out.Digest], func(f outputFile) bool { return f.workspace == w })
		if len(s.outputs[out.Digest]) == 0 {
			delete(s.outputs, out.Digest)
		}
	}
}

// Close deletes the input, and everything else unless published outputs await their ack.
func (w *Workspace) Close() {
	w.scratch.Remove(w.inputDir())
	w.unref()
}

func (w *Workspace) unref() {
	if w.refs.Add(-1) == 0 {
		w.scratch.Remove(w.dir)
	}
}

func (w *Workspace) leaveBacklog() {
	s := w.scope
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.backlog, w)
	wait.Notify(s.backlogShrank)
}

// AwaitBacklog blocks while the outputs of limit or more runs wait for a downstream role to start reading them. It fails if
// the role halts. Credit alone would not bound scratch space well, because a sink accepts thousands of small records.
func (s *Scope) AwaitBacklog(ctx context.Context, limit int) error {
	defer wait.Notify(s.backlogShrank) // another caller may be waiting too
	for startedAt := time.Now(); ; {
		s.mu.Lock()
		backlog := len(s.backlog)
		s.mu.Unlock()
		if err := stream.Sleep(ctx, 0); err != nil || backlog < limit || time.Since(startedAt) >= maxBacklogWait {
			return err
		}
		select {
		case <-s.backlogShrank:
		case <-time.After(haltPollInterval):
		case <-ctx.Done():
		}
	}
}
