package terminal

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync"
)

// Console is stderr of a run: log lines, and below them, on a terminal only, lines of progress
// that are rewritten in place. Its methods may be called concurrently.
type Console struct {
	Out  io.Writer
	Live bool // progress is shown; set it before the first call

	mu       sync.Mutex
	progress string
}

// NewConsole returns a console that shows progress if w is a terminal.
func NewConsole(w io.Writer) *Console {
	return &Console{Out: w, Live: IsInteractive(w)}
}

// Write writes a line of the log of a node in this process.
func (c *Console) Write(line []byte) (int, error) {
	c.PrintLine(strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

// Columns is the width of the terminal.
func (c *Console) Columns() int {
	columns, _ := Size(c.Out)
	return columns
}

// PrintLine writes a line of our own.
func (c *Console) PrintLine(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wipe()
	fmt.Fprintln(c.Out, text)
	c.draw()
}

// SetProgress replaces the lines of progress; "" takes them away.
func (c *Console) SetProgress(text string) {
	if !c.Live {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wipe()
	columns, rows := Size(c.Out) // what wraps or scrolls away cannot be wiped
	lines := strings.Split(FirstLines(text, rows/2), "\n")
	for i, line := range lines {
		lines[i] = Truncate(line, columns-1)
	}
	c.progress = strings.Join(lines, "\n")
	c.draw()
}

func (c *Console) wipe() {
	if c.progress != "" {
		fmt.Fprint(Unwrap(c.Out), "\r\x1b[K"+strings.Repeat("\x1b[A\x1b[K", strings.Count(c.progress, "\n")))
	}
}

func (c *Console) draw() {
	if c.progress != "" {
		fmt.Fprint(c.Out, c.progress)
	}
}

// LineWriter is a writer that splits a log into lines. One goroutine uses it.
type LineWriter struct {
	BytesMax int          // The rest of a longer line is dropped.
	Each     func(string) // It gets each line without its newline.
	open     []byte
}

func (l *LineWriter) Write(b []byte) (int, error) {
	for part := range bytes.Lines(b) {
		text, whole := bytes.CutSuffix(part, []byte{'\n'})
		l.open = append(l.open, text[:min(len(text), l.BytesMax-len(l.open))]...)
		if whole {
			l.Each(string(l.open))
			l.open = l.open[:0]
		}
	}
	return len(b), nil
}

// Close hands on a last line that has no newline.
func (l *LineWriter) Close() {
	if len(l.open) > 0 {
		l.Each(string(l.open))
	}
}
