package worker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/stream"
)

// Limits of what a program writes to stderr.
const (
	// tailKeep is how many of its last bytes are kept while a process runs.
	tailKeep = 64 << 10
	// tailShown is how much of that an error carries, in bytes: a stack trace, not a log.
	tailShown = 4 << 10
	// stderrLineMax is where a line is cut for the log, in bytes.
	stderrLineMax = 4 << 10
	// stderrRate is how much of a role is logged, in bytes a second; the rest is counted.
	stderrRate = 64 << 10
	// stderrHead is what a line costs there besides its text: time, level, node, role.
	stderrHead = 100
)

// tail reads what one process after another writes to stderr: each line goes to the log, the
// last of all stays for the error.
type tail struct {
	buf  []byte // the last bytes read, at most tailKeep
	line int    // where in buf the unfinished line begins
	log  *limiter
	hear func(line []byte) // is lent each line

	n  atomic.Int64    // bytes read, of this process
	mu sync.Mutex      // held from a read to the last word of what it brought
	rc syscall.RawConn // of the pipe, guarded by mu; nil: not known
}

// begin readies the tail for a process.
func (t *tail) begin(log *limiter, hear func(line []byte)) {
	t.buf, t.line, t.log, t.hear, t.rc = t.buf[:0], 0, log, hear, nil
	t.n.Store(0)
}

// end tells of the last line where it has no newline.
func (t *tail) end() {
	if t.line < len(t.buf) {
		t.tell(t.buf[t.line:])
	}
	t.line = len(t.buf)
}

// last is the end of what was written, at most tailShown.
func (t *tail) last() string {
	b := bytes.TrimSpace(t.buf)
	return string(bytes.ToValidUTF8(b[max(0, len(b)-tailShown):], []byte("?")))
}

// ReadFrom is what os/exec uses: it reads until stderr is closed.
func (t *tail) ReadFrom(r io.Reader) (n int64, err error) {
	if t.buf == nil {
		t.buf = make([]byte, 0, tailKeep)
	}
	sc, ok := r.(syscall.Conn)
	if !ok {
		for m := 0; err == nil; n += int64(m) {
			m, err = t.read(r.Read)
		}
		return n, noEOF(err)
	}
	rc, err := sc.SyscallConn()
	if err != nil {
		return 0, err
	}
	t.mu.Lock()
	t.rc = rc
	t.mu.Unlock()
	for m := 0; err == nil; n += int64(m) {
		var failed error
		err = rc.Read(func(fd uintptr) bool {
			m, failed = t.readNow(fd)
			return !errors.Is(failed, syscall.EAGAIN)
		})
		err = cmp.Or(err, failed)
	}
	return n, noEOF(err)
}

func noEOF(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
}

// readNow reads what a pipe has, and does not wait.
func (t *tail) readNow(fd uintptr) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.read(func(b []byte) (int, error) {
		n, err := unix.Read(int(fd), b)
		for err == syscall.EINTR {
			n, err = unix.Read(int(fd), b)
		}
		if n == 0 && err == nil {
			err = io.EOF
		}
		return max(n, 0), err
	})
}

// catchUp reads what the program has written so far. It does not wait for more, which may never end.
func (t *tail) catchUp() {
	t.mu.Lock()
	rc := t.rc
	t.mu.Unlock()
	if rc == nil {
		return
	}
	_ = rc.Control(func(fd uintptr) {
		left := platform.UnreadPipeBytes(fd)
		for n := 1; n > 0; left -= n {
			if n, _ = t.readNow(fd); n >= left { // once at least: it waits for who reads at this moment
				return
			}
		}
	})
}

// read reads once, and tells of the lines.
func (t *tail) read(from func([]byte) (int, error)) (int, error) {
	if len(t.buf) == cap(t.buf) {
		half := len(t.buf) / 2 // the older half is forgotten
		t.buf, t.line = t.buf[:copy(t.buf, t.buf[half:])], max(0, t.line-half)
	}
	n, err := from(t.buf[len(t.buf):cap(t.buf)])
	t.buf = t.buf[:len(t.buf)+n]
	t.n.Add(int64(n))
	t.print()
	return n, err
}

// Write makes tail an io.Writer, as os/exec asks for one.
func (t *tail) Write(p []byte) (int, error) {
	n, err := t.ReadFrom(bytes.NewReader(p))
	return int(n), err
}

// tell logs a line and hands it on.
func (t *tail) tell(line []byte) {
	t.log.print(line)
	t.hear(line)
}

// print tells of the lines that are complete, or too long to wait for.
func (t *tail) print() {
	for t.line < len(t.buf) {
		rest := t.buf[t.line:]
		i := bytes.IndexByte(rest, '\n')
		switch {
		case i >= 0 && i <= stderrLineMax:
			t.tell(rest[:i])
			t.line += i + 1
		case len(rest) > stderrLineMax:
			t.tell(rest[:stderrLineMax])
			t.line += stderrLineMax
		default:
			return
		}
	}
}

// errLines are lines of stderr on their way to port err, each with its newline.
type errLines struct {
	text []byte
	max  int // bytes of text: what the program may print for a record
	lost int // lines that found no room
}

// add copies a line.
func (e *errLines) add(line []byte) {
	if line = bytes.TrimRight(line, "\r"); len(e.text)+len(line)+1 > e.max {
		e.lost++
		return
	}
	e.text = append(append(e.text, line...), '\n')
}

// errLinesAtOnce is how many lines of stderr are handed on at once.
const errLinesAtOnce = 256

// handErrs hands the lines on, with key and header of the record they belong to; where no edge starts at
// the port they are dropped.
func (p *program) handErrs(ctx context.Context, e *errLines, r *stream.Record, em stream.Emitter) error {
	if len(e.text)+e.lost == 0 {
		return nil
	}
	header := r.Header
	if r.IsFile() { // and the lines are text
		header = maps.Clone(header)
		delete(header, stream.HeaderRecord)
	}
	outs := make([]stream.Out, 0, errLinesAtOnce)
	for text := e.text; len(text) > 0; outs = outs[:0] {
		for len(text) > 0 && len(outs) < errLinesAtOnce {
			line, rest, _ := bytes.Cut(text, newline)
			outs = append(outs, stream.Out{Body: line, Key: r.Key, Header: header, Port: stream.PortErr})
			text = rest
		}
		err := em.EmitBatch(ctx, outs)
		if errors.Is(err, stream.ErrNoEdge) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	if e.lost > 0 {
		p.stderr.log.Warn("lines of stderr are missing at port err: they are more than record-max for one record", "lines", e.lost)
		p.lost.Add(uint64(e.lost))
	}
	return nil
}

// limiter logs the stderr of a role's processes, up to stderrRate, and says how much it left out.
type limiter struct {
	log    *slog.Logger
	stdout bool // it is their standard output, and no warning

	mu      sync.Mutex
	second  time.Time // when the present second began
	logged  int       // bytes, in this second
	dropped int       // bytes, since it was last said
}

// print logs line, or counts it.
func (l *limiter) print(line []byte) {
	allowed, dropped := l.take(len(line), time.Now())
	name, log := "stderr", l.log.Warn
	if l.stdout {
		name, log = "stdout", l.log.Info
	}
	if dropped > 0 {
		l.log.Warn(name+" was too much for the log", "dropped_bytes", dropped)
	}
	if allowed && len(line) > 0 {
		log(name, "line", string(bytes.TrimRight(line, "\r")))
	}
}

// take asks for n bytes at now. dropped is how many bytes were left out and not reported yet. The first ones are reported at
// once, so that the log never ends without a word of them.
func (l *limiter) take(n int, now time.Time) (allowed bool, dropped int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.second) >= time.Second {
		l.second, l.logged = now, 0
		dropped, l.dropped = l.dropped, 0
	}
	if l.logged > stderrRate {
		l.dropped += n
		return false, dropped
	}
	if l.logged += n + stderrHead; l.logged > stderrRate {
		return false, dropped + n
	}
	return true, dropped
}
