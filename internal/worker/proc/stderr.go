package proc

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

// Limits on what a program writes to stderr.
const (
	// tailBufferBytes is how many of the most recent bytes are buffered while a process runs.
	tailBufferBytes = 64 << 10
	// MaxErrorTextBytes is how much of that an error carries: enough for a stack trace, but not for a log.
	MaxErrorTextBytes = 4 << 10
	// maxLogLineBytes is the length at which a line is split for the log.
	maxLogLineBytes = 4 << 10
	// logBytesPerSecond limits how much of a role's stderr is logged. The excess is only counted.
	logBytesPerSecond = 64 << 10
	// logLineOverheadBytes approximates the size of a log line besides its text: time, level, node and role.
	logLineOverheadBytes = 100
)

// Tail reads the stderr of a process. It logs each line, and passes it to a callback that can forward it to the
// role's output port named "err". It also retains the last bytes, for the error message in case the process fails. It
// is reused for one process after another.
type Tail struct {
	buf       []byte            // the most recent bytes, at most tailBufferBytes
	lineStart int               // offset in buf of the unfinished line
	log       *OutputLog        // nil if onLine does the logging
	File      string            // the file that the process works on, which each logged line names; may be ""
	onLine    func(line []byte) // must not retain line

	BytesRead atomic.Int64    // from the current process
	mu        sync.Mutex      // held from a read until all of its lines are reported
	conn      syscall.RawConn // the pipe, or nil if unknown; protected by mu
}

// Prepare resets the tail for a new process.
func (t *Tail) Prepare(log *OutputLog, onLine func(line []byte)) {
	t.buf, t.lineStart, t.log, t.onLine, t.conn = t.buf[:0], 0, log, onLine, nil
	t.File = ""
	t.BytesRead.Store(0)
}

// Flush reports the last line if it lacks a newline.
func (t *Tail) Flush() {
	if t.lineStart < len(t.buf) {
		t.reportLine(t.buf[t.lineStart:])
	}
	t.lineStart = len(t.buf)
}

// Excerpt returns the last MaxErrorTextBytes of stderr as valid UTF-8.
func (t *Tail) Excerpt() string {
	b := bytes.TrimSpace(t.buf)
	return string(bytes.ToValidUTF8(b[max(0, len(b)-MaxErrorTextBytes):], []byte("?")))
}

// ReadFrom is called by os/exec, and reads until stderr is closed.
func (t *Tail) ReadFrom(r io.Reader) (n int64, err error) {
	sc, ok := r.(syscall.Conn)
	if !ok {
		t.allocate()
		for m := 0; err == nil; n += int64(m) {
			m, err = t.readOnce(r.Read)
		}
		return n, IgnoreEOF(err)
	}
	if err := t.attach(sc); err != nil {
		return 0, err
	}
	rc := t.conn
	for m := 0; err == nil; n += int64(m) {
		var readErr error
		err = rc.Read(func(fd uintptr) bool {
			m, readErr = t.readNonBlocking(fd)
			return !errors.Is(readErr, syscall.EAGAIN)
		})
		err = cmp.Or(err, readErr)
	}
	return n, IgnoreEOF(err)
}

func (t *Tail) allocate() {
	if t.buf == nil {
		t.buf = make([]byte, 0, tailBufferBytes)
	}
}

// attach lets ReadPending read from pipe.
func (t *Tail) attach(pipe syscall.Conn) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.allocate()
	t.conn, err = pipe.SyscallConn()
	return err
}

// IgnoreEOF returns nil for io.EOF, and otherwise err.
func IgnoreEOF(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
}

// readNonBlocking reads what is in the pipe without waiting for more.
func (t *Tail) readNonBlocking(fd uintptr) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.readOnce(func(b []byte) (int, error) {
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

// ReadPending reads everything that the program has written so far. It ignores later output, which might never end.
func (t *Tail) ReadPending() {
	t.mu.Lock()
	rc := t.conn
	t.mu.Unlock()
	if rc == nil {
		return
	}
	_ = rc.Control(func(fd uintptr) {
		pending := platform.UnreadPipeBytes(fd)
		for n := 1; n > 0; pending -= n {
			if n, _ = t.readNonBlocking(fd); n >= pending { // read at least once, to wait for a concurrent read to finish
				return
			}
		}
	})
}

// readOnce calls read once, and reports the lines that this completes.
func (t *Tail) readOnce(read func([]byte) (int, error)) (int, error) {
	if len(t.buf) == cap(t.buf) {
		half := len(t.buf) / 2 // discard the older half
		t.buf, t.lineStart = t.buf[:copy(t.buf, t.buf[half:])], max(0, t.lineStart-half)
	}
	n, err := read(t.buf[len(t.buf):cap(t.buf)])
	t.buf = t.buf[:len(t.buf)+n]
	t.BytesRead.Add(int64(n))
	t.reportCompleteLines()
	return n, err
}

// Write exists only because exec.Cmd.Stderr must be an io.Writer.
func (t *Tail) Write(p []byte) (int, error) {
	n, err := t.ReadFrom(bytes.NewReader(p))
	return int(n), err
}

// reportLine logs a line and passes it to onLine.
func (t *Tail) reportLine(line []byte) {
	if t.log != nil {
		t.log.logLine(line, t.File)
	}
	t.onLine(line)
}

// reportCompleteLines reports the buffered lines that are complete, or too long to wait for.
func (t *Tail) reportCompleteLines() {
	for t.lineStart < len(t.buf) {
		rest := t.buf[t.lineStart:]
		i := bytes.IndexByte(rest, '\n')
		switch {
		case i >= 0 && i <= maxLogLineBytes:
			t.reportLine(rest[:i])
			t.lineStart += i + 1
		case len(rest) > maxLogLineBytes:
			t.reportLine(rest[:maxLogLineBytes])
			t.lineStart += maxLogLineBytes
		default:
			return
		}
	}
}

// StderrLines buffers the stderr of one record until it is emitted on port err.
type StderrLines struct {
	Text    []byte // newline-terminated lines
	Limit   int    // maximum length of Text: the number of bytes that the program may print for the record
	Dropped int    // lines that did not fit
}

// Add appends a copy of line, or counts it as dropped.
func (e *StderrLines) Add(line []byte) {
	if line = bytes.TrimRight(line, "\r"); len(e.Text)+len(line)+1 > e.Limit {
		e.Dropped++
		return
	}
	e.Text = append(append(e.Text, line...), '\n')
}

// stderrLinesPerEmit is how many lines of stderr are passed to one EmitBatch call.
const stderrLinesPerEmit = 256

// EmitStderr emits lines on port err, with the key and headers of the record r that they belong to. If the port has no
// edge, they are discarded.
func (p *Program) EmitStderr(ctx context.Context, lines *StderrLines, r *stream.Record, em stream.Emitter) error {
	if len(lines.Text)+lines.Dropped == 0 {
		return nil
	}
	header := r.Header
	if r.IsFile() { // the lines are text, even though r is a file
		header = maps.Clone(header)
		delete(header, stream.HeaderRecord)
	}
	outs := make([]stream.Out, 0, stderrLinesPerEmit)
	for text := lines.Text; len(text) > 0; outs = outs[:0] {
		for len(text) > 0 && len(outs) < stderrLinesPerEmit {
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
	if lines.Dropped > 0 {
		p.StderrLog.Log.Warn("lines of stderr are missing at port err: they exceed record-max for one record", "lines", lines.Dropped)
		p.lostStderrLines.Add(uint64(lines.Dropped))
	}
	return nil
}

// OutputLog logs one output, such as stderr, of all processes of a role, up to logBytesPerSecond, and reports how much it dropped.
type OutputLog struct {
	Log   *slog.Logger
	Name  string // of the output, and the message of each line
	Level slog.Level

	mu          sync.Mutex // protects the fields below
	periodStart time.Time  // start of the current one-second period
	logged      int        // bytes logged in this period
	dropped     int        // bytes dropped and not yet reported
}

// logLine logs line, or counts it as dropped. file is the one that the program works on, or "".
func (l *OutputLog) logLine(line []byte, file string) {
	allowed, dropped := l.reserve(len(line), time.Now())
	if dropped > 0 {
		l.Log.Warn(l.Name+" was too much for the log", "dropped_bytes", dropped)
	}
	switch {
	case !allowed || len(line) == 0:
	case file != "":
		l.Log.Log(context.Background(), l.Level, l.Name, "file", file, "line", string(bytes.TrimRight(line, "\r")))
	default:
		l.Log.Log(context.Background(), l.Level, l.Name, "line", string(bytes.TrimRight(line, "\r")))
	}
}

// reserve reports whether n more bytes may be logged at time now. dropped is the number of dropped bytes that the
// caller must report. The first drop in a period is returned immediately, so that the log never ends without mentioning
// it.
func (l *OutputLog) reserve(n int, now time.Time) (allowed bool, dropped int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.periodStart) >= time.Second {
		l.periodStart, l.logged = now, 0
		dropped, l.dropped = l.dropped, 0
	}
	if l.logged > logBytesPerSecond {
		l.dropped += n
		return false, dropped
	}
	if l.logged += n + logLineOverheadBytes; l.logged > logBytesPerSecond {
		return false, dropped + n
	}
	return true, dropped
}
