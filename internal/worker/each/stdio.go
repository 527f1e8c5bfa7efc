package each

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/worker/filerun"
	"weir/internal/worker/proc"
	"weir/stream"
)

var newline = []byte{'\n'}

// stdinWriter feeds a record's body and a final newline to a program's standard input. It is used as exec.Cmd.Stdin,
// and counts the bytes that it writes, so that a watchdog can distinguish a slow program from a hung one. A program
// that does not read everything breaks the pipe, which os/exec does not treat as an error.
type stdinWriter struct {
	body        []byte
	omitNewline bool         // the body is a file, and is written byte for byte
	lease       *pipes.Lease // a permit to enlarge the pipe's buffer, of which only a limited number exist; may be nil

	written atomic.Int64 // bytes
	pipe    atomic.Value // holds the io.Writer of the pipe, once there is one
}

// maxWriteBytes is how much of a body is written in one call. Each write that the pipe accepts counts as progress. Most
// blocks need one or two writes.
const maxWriteBytes = 256 << 10

// WriteTo is called by os/exec, and writes the body without an intermediate copy.
func (in *stdinWriter) WriteTo(w io.Writer) (int64, error) {
	large := len(in.body) > pipes.Size // pipes.Size, 1 MiB, is the capacity to which a pipe is usually enlarged.
	if large {
		// A large body gets a smaller pipe, of normalBlockBytes (512 KiB). Once stdin is closed, the watchdog cannot see the
		// program read what is still in the pipe. That remainder must be small, or a slow program would appear to hang.
		in.lease.Grow(w, normalBlockBytes)
	} else {
		in.lease.Grow(w, pipes.Size)
	}
	in.pipe.Store(w)
	for rest := in.body; len(rest) > 0; {
		writeSize := maxWriteBytes
		if large {
			writeSize = awaitPipeSpace(w)
		}
		n, err := w.Write(rest[:min(writeSize, len(rest))])
		if in.written.Add(int64(n)); err != nil {
			return in.written.Load(), err
		}
		rest = rest[n:]
	}
	if in.omitNewline {
		return in.written.Load(), nil
	}
	n, err := w.Write(newline)
	return in.written.Add(int64(n)), err
}

// A full pipe wakes its writer for every page that is read, which costs more than the copying. The writer of a large
// body therefore sleeps for fullPipeDelay when the pipe has less than half of maxWriteBytes free.
const (
	fullPipeDelay = 2 * time.Millisecond
	pipePageBytes = 4 << 10
)

// awaitPipeSpace returns how many bytes to write next to a pipe of normalBlockBytes, after a short sleep if the pipe is
// nearly full. The result is at least one page, so the write may still block.
func awaitPipeSpace(w io.Writer) int {
	free := normalBlockBytes - pipes.Unread(w)
	if free < maxWriteBytes/2 {
		time.Sleep(fullPipeDelay)
		free = normalBlockBytes - pipes.Unread(w)
	}
	return min(max(free/pipePageBytes-2, 1)*pipePageBytes, maxWriteBytes) // leaves two pages spare, because a partly used page is not free
}

// bytesConsumed returns how many bytes the program has read, as far as we can observe. Once the pipe is closed, it
// returns all bytes that were written.
func (in *stdinWriter) bytesConsumed() int64 {
	return in.written.Load() - int64(pipes.Unread(in.pipe.Load()))
}

// Read exists only because exec.Cmd.Stdin must be an io.Reader. os/exec copies with io.Copy, which calls WriteTo instead.
func (in *stdinWriter) Read([]byte) (int, error) { return 0, errors.ErrUnsupported }

// stdoutBuffer collects a program's standard output up to a limit. It is reused for one process after another.
type stdoutBuffer struct {
	lease      *pipes.Lease // a permit to enlarge the buffers of the current process's pipes
	buf        []byte
	limit      int    // maximum length of buf, in bytes
	onOverflow func() // kills the program when it exceeds limit
	overflowed bool   // the program exceeded limit
	readErr    error  // set if the pipe was closed on our side before EOF

	files *filerun.Run // connects the process to files on disk; nil for plain text
	// spill, if not nil, consumes an output that exceeds limit. The program is killed only if spill fails.
	spill func(io.Reader) error

	bytesRead atomic.Int64 // from the current process
}

// prepare resets the buffer for a new process.
func (o *stdoutBuffer) prepare(limit int, onOverflow func()) {
	o.buf, o.limit, o.onOverflow, o.overflowed, o.readErr = o.buf[:0], limit, onOverflow, false, nil
	o.bytesRead.Store(0)
}

// resetForReuse clears the state of the last process, and reports whether the buffer is small enough to be reused. A role
// with large input blocks needs a large buffer every time, so the limit is at least twice maxBlockBytes.
func (o *stdoutBuffer) resetForReuse(maxBlockBytes int) bool {
	o.prepare(0, nil)
	o.files, o.spill = nil, nil
	return cap(o.buf) <= max(proc.MaxRetainedBufferBytes, 2*maxBlockBytes+1)
}

// ReadFrom is called by os/exec. It reads until the program and all its descendants have closed standard output.
func (o *stdoutBuffer) ReadFrom(r io.Reader) (int64, error) {
	o.lease.Grow(r, pipes.Size)
	for start := len(o.buf); ; {
		if len(o.buf) > o.limit {
			if o.spill != nil && (o.spill(io.MultiReader(bytes.NewReader(o.buf), spilledStdout{o, r})) == nil || o.readErr != nil) {
				return o.bytesRead.Load(), o.readErr
			}
			o.overflowed = true
			o.onOverflow()
			return int64(len(o.buf) - start), proc.ErrOutputTooLarge
		}
		if len(o.buf) == cap(o.buf) {
			grown := make([]byte, len(o.buf), min(max(2*cap(o.buf), proc.InitialBufferBytes), o.limit+1))
			copy(grown, o.buf)
			o.buf = grown
		}
		// Reading one byte beyond the limit is enough to detect an overflow.
		n, err := r.Read(o.buf[len(o.buf):min(cap(o.buf), o.limit+1)])
		o.buf = o.buf[:len(o.buf)+n]
		o.bytesRead.Add(int64(n))
		if err == io.EOF {
			return int64(len(o.buf) - start), nil
		}
		if err != nil {
			o.readErr = err
			return int64(len(o.buf) - start), err
		}
	}
}

// Write exists only because exec.Cmd.Stdout must be an io.Writer.
func (o *stdoutBuffer) Write(p []byte) (int, error) {
	n, err := o.ReadFrom(bytes.NewReader(p))
	return int(n), err
}

// spilledStdout reads the rest of an output that its buffer cannot hold, and records progress and errors there.
type spilledStdout struct {
	buffer *stdoutBuffer
	pipe   io.Reader
}

func (s spilledStdout) Read(p []byte) (int, error) {
	n, err := s.pipe.Read(p)
	s.buffer.bytesRead.Add(int64(n))
	s.buffer.readErr = proc.IgnoreEOF(err)
	return n, err
}

// appendHeaderEnv adds a record's headers to an environment. For example, header mtime becomes WEIR_HEADER_MTIME. It
// skips values that contain a zero byte, which an environment cannot hold.
func appendHeaderEnv(env []string, header map[string]string) []string {
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if !strings.ContainsRune(header[name], 0) {
			env = append(env, "WEIR_HEADER_"+strings.Map(envNameRune, name)+"="+header[name])
		}
	}
	return env
}

// envNameRune maps a character of a header name to one that is valid in the name of an environment variable.
func envNameRune(r rune) rune {
	switch {
	case r >= 'a' && r <= 'z':
		return r - 'a' + 'A'
	case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
		return r
	}
	return '_'
}

// normalBlockBytes is the size of the largest block that a tap produces for roles that do not take large blocks. Those
// exceed the usual size limit of a record, so that the program is started less often.
const normalBlockBytes = 512 << 10

// maxPrintedBytes returns how much a process that was started for r, or for a chunk of r, may print before it is
// killed. Normally that is one record. The default record limit, 1 MiB, is twice the size of a normal block, so the
// output for a large block may also be twice the block's size.
func (p *Runner) maxPrintedBytes(r *stream.Record) int {
	if p.BlockMax() == 0 || r.IsFile() || len(r.Body) <= normalBlockBytes {
		return p.MaxOutput
	}
	return max(p.MaxOutput, 2*len(r.Body))
}
