package worker

import (
	"bytes"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"weir/node/pipes"
)

var newline = []byte{'\n'}

// input is a body and a newline for os/exec to copy to a program. A program that does not
// read all of it breaks the pipe, which os/exec takes as no error.
type input struct {
	body  []byte
	exact bool // the body is a file: no newline comes behind it
	lease *pipes.Lease

	n    atomic.Int64 // bytes written
	pipe atomic.Value // of io.Writer: the pipe, once there is one
}

// pieceBytes is how much of a body is written at once, in bytes: each piece that the pipe took is a
// sign of progress, and most blocks are one or two.
const pieceBytes = 256 << 10

// WriteTo is what os/exec uses: the body is written without a copy.
func (in *input) WriteTo(w io.Writer) (int64, error) {
	large := len(in.body) > pipes.Size
	if large {
		in.lease.Grow(w, usualBlock) // the deadline sees no progress in what the pipe holds at the end
	} else {
		in.lease.Grow(w, pipes.Size)
	}
	in.pipe.Store(w)
	for rest := in.body; len(rest) > 0; {
		piece := pieceBytes
		if large {
			piece = awaitRoom(w)
		}
		n, err := w.Write(rest[:min(piece, len(rest))])
		if in.n.Add(int64(n)); err != nil {
			return in.n.Load(), err
		}
		rest = rest[n:]
	}
	if in.exact {
		return in.n.Load(), nil
	}
	n, err := w.Write(newline)
	return in.n.Add(int64(n)), err
}

// A full pipe wakes its writer for each page that is read, which costs more than the copy. So the writer of a large body rests for
// pipeRest while the pipe has no room for half a piece.
const (
	pipeRest = 2 * time.Millisecond
	pipePage = 4 << 10 // bytes
)

// awaitRoom returns how many bytes to write to a pipe that holds usualBlock. That is a page at least, which may have to wait.
func awaitRoom(w io.Writer) int {
	room := usualBlock - pipes.Unread(w)
	if room < pieceBytes/2 {
		time.Sleep(pipeRest)
		room = usualBlock - pipes.Unread(w)
	}
	return min(max(room/pipePage-2, 1)*pipePage, pieceBytes) // a page that is partly read is not free
}

// read is how many bytes the program has read, as far as one can see: once the input has ended, all
// that was written.
func (in *input) read() int64 { return in.n.Load() - int64(pipes.Unread(in.pipe.Load())) }

// Read makes input an io.Reader, as os/exec asks for one.
func (in *input) Read([]byte) (int, error) { return 0, errors.ErrUnsupported }

// writing and reading are what os/exec calls with a program's standard input and output, in a
// goroutine each; Wait waits for them.
type (
	writing func(w io.Writer)
	reading func(r io.Reader)
)

// WriteTo is what os/exec uses.
func (f writing) WriteTo(w io.Writer) (int64, error) { f(w); return 0, nil }

// Read makes writing an io.Reader, as os/exec asks for one.
func (f writing) Read([]byte) (int, error) { return 0, errors.ErrUnsupported }

// ReadFrom is what os/exec uses.
func (f reading) ReadFrom(r io.Reader) (int64, error) { f(r); return 0, nil }

// Write makes reading an io.Writer, as os/exec asks for one.
func (f reading) Write([]byte) (int, error) { return 0, errors.ErrUnsupported }

// output is what a program prints, read into one buffer that serves one process after another.
type output struct {
	lease *pipes.Lease // of the process that prints
	buf   []byte
	max   int    // bytes it may hold
	over  func() // ends the program, as it prints more
	full  bool   // it did print more
	cut   error  // the pipe was closed on us before its end

	n atomic.Int64 // bytes read, of this process
}

// begin readies the buffer for a process.
func (o *output) begin(limit int, over func()) {
	o.buf, o.max, o.over, o.full, o.cut = o.buf[:0], limit, over, false, nil
	o.n.Store(0)
}

// reset forgets the process; false: the buffer is too large to keep, even for what comes of blocks of blockMax bytes.
func (o *output) reset(blockMax int) bool {
	o.begin(0, nil)
	return cap(o.buf) <= max(outputKeepMax, 2*blockMax+1)
}

// The sizes of an output's buffer, in bytes: the first, which is what a pipe holds, and the largest that is kept for the
// next process.
const (
	outputMin     = 64 << 10
	outputKeepMax = 2 << 20
)

// ReadFrom is what os/exec uses: it reads until the program, and all it left behind, has
// closed its standard output.
func (o *output) ReadFrom(r io.Reader) (int64, error) {
	o.lease.Grow(r, pipes.Size)
	for start := len(o.buf); ; {
		if len(o.buf) > o.max {
			o.full = true
			o.over()
			return int64(len(o.buf) - start), errOutputMax
		}
		if len(o.buf) == cap(o.buf) {
			grown := make([]byte, len(o.buf), min(max(2*cap(o.buf), outputMin), o.max+1))
			copy(grown, o.buf)
			o.buf = grown
		}
		// One byte above max is enough to know.
		n, err := r.Read(o.buf[len(o.buf):min(cap(o.buf), o.max+1)])
		o.buf = o.buf[:len(o.buf)+n]
		o.n.Add(int64(n))
		if err == io.EOF {
			return int64(len(o.buf) - start), nil
		}
		if err != nil {
			o.cut = err
			return int64(len(o.buf) - start), err
		}
	}
}

// Write makes output an io.Writer, as os/exec asks for one.
func (o *output) Write(p []byte) (int, error) {
	n, err := o.ReadFrom(bytes.NewReader(p))
	return int(n), err
}

// errOutputMax ends the copying of an output that is too large.
var errOutputMax = errors.New("output above the limit")
