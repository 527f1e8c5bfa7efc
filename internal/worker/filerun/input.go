package filerun

// This file gives a program its input: a private copy in $WEIR_INPUT, or a file above record-max on stdin. Either way, the
// program gets only verified bytes, so what happens to the original afterwards cannot affect the result.

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path"
	"strings"

	"weir/internal/base/pipes"
	"weir/internal/record/fileref"
	"weir/internal/worker/proc"
	"weir/stream"
)

const (
	// defaultInputName names $WEIR_INPUT for a record without a usable name.
	defaultInputName = "input"
	// maxInputNameBytes is NAME_MAX of the common file systems.
	maxInputNameBytes = 255
	// stdinChunkBytes is how much of a large file is verified and written to stdin at a time. Any pipe has that capacity.
	stdinChunkBytes = 64 << 10
)

// placeInput creates $WEIR_INPUT.
func (run *Run) placeInput(ctx context.Context) (err error) {
	r := run.record
	_, name := path.Split(r.Header[fileref.HeaderName])
	if name == "" || name == "." || name == ".." || len(name) > maxInputNameBytes || strings.ContainsRune(name, 0) {
		name = defaultInputName
	}
	if run.files.needsTextPaths {
		name = strings.ToValidUTF8(name, "_")
	}
	body := r.Body
	if !r.IsFile() {
		body = append(bytes.Clone(body), '\n')
	}
	if err := run.ensureWorkspace(ctx); err != nil {
		return err
	}
	if err := run.openInput(ctx); err != nil { // For a second process, since the first may have changed its copy.
		return err
	}
	defer run.closeInput()
	run.inputCopy, err = run.workspace.CopyInput(ctx, name, run.input, body, run.inputAttributes)
	return err
}

// checkForDiscardedWork is called if a program has succeeded without output. It fails if the result seems to be in the
// directory of $WEIR_INPUT, which is about to be deleted.
func (run *Run) checkForDiscardedWork(ctx context.Context) error {
	if run.inputCopy == nil {
		return nil
	}
	work, err := run.inputCopy.FindWork(ctx)
	if err != nil {
		return fmt.Errorf("%s: check $WEIR_INPUT for changes: %w", run.files.Name, err)
	} else if work == "" {
		return nil
	}
	remedy := "move the result into $WEIR_OUTPUT"
	if !run.files.outputFiles {
		remedy = "print the result, or set output: files and " + remedy
	}
	return stream.Poison(fmt.Errorf("%s has %s, a temporary copy, but gave no output: %s", run.files.Name, work, remedy))
}

// stdinFeed writes a large file to the stdin of one process. It stops early if the file changes. Its fields belong to the
// writing goroutine until the process has been waited for.
type stdinFeed struct {
	content io.Reader
	chunk   []byte // read, but not yet written
	written int64  // bytes
	readErr error
}

// feedStdin connects a process that is about to start to the input. The first chunk is read beforehand, so that a program
// that ignores stdin may change the original immediately.
func (run *Run) feedStdin(ctx context.Context, cmd *proc.Process, lease *pipes.Lease) error {
	feed := &stdinFeed{content: run.input.NewReader(ctx), chunk: make([]byte, stdinChunkBytes)}
	feed.readChunk()
	run.stdinFeed, cmd.WatchesStdin = feed, true
	cmd.Stdin = proc.StdinFunc(func(pipe io.Writer) {
		lease.Grow(pipe, pipes.Size)
		feed.writeTo(pipe)
	})
	return proc.IgnoreEOF(feed.readErr)
}

func (feed *stdinFeed) readChunk() {
	n, err := feed.content.Read(feed.chunk[:cap(feed.chunk)])
	feed.chunk, feed.readErr = feed.chunk[:n], err
}

func (feed *stdinFeed) writeTo(pipe io.Writer) {
	for ; ; feed.readChunk() {
		n, err := pipe.Write(feed.chunk) // A program does not have to read everything.
		if feed.written += int64(n); err != nil || feed.readErr != nil {
			return
		}
	}
}

// check returns an error if the feed has stopped early, and the process has read up to that point. The process has then
// taken it for the end of the file. feed may be nil.
func (feed *stdinFeed) check(cmd *proc.Process) error {
	if feed == nil || cmd.StdinBytesRead < feed.written {
		return nil
	}
	return proc.IgnoreEOF(feed.readErr)
}
