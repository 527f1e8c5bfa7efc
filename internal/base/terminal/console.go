package terminal

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync"
)

// Console manages the stderr of a running command. It prints log lines and, on a terminal only, keeps progress lines
// below them that are redrawn in place. Its methods may be called concurrently.
type Console struct {
	Out io.Writer
	// Live is true if progress lines are shown. Otherwise SetProgress does nothing. Live must be set before the first method
	// call.
	Live bool

	mu       sync.Mutex
	progress string // the progress lines that are on the screen; protected by mu
}

// NewConsole returns a console that shows progress if w is a terminal.
func NewConsole(w io.Writer) *Console {
	return &Console{Out: w, Live: IsInteractive(w)}
}

// Write prints one log line, so that a node that runs in this process can log to the console.
func (c *Console) Write(line []byte) (int, error) {
	c.PrintLine(strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

// Columns returns the width of the terminal.
func (c *Console) Columns() int {
	columns, _ := Size(c.Out)
	return columns
}

// PrintLine prints a line above the progress lines.
func (c *Console) PrintLine(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.eraseProgress()
	fmt.Fprintln(c.Out, text)
	c.drawProgress()
}

// SetProgress replaces the progress lines with text. An empty text removes them.
func (c *Console) SetProgress(text string) {
	if !c.Live {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.eraseProgress()
	// Text that wraps or scrolls away cannot be erased, so keep it within the width and half the height of the terminal.
	columns, rows := Size(c.Out)
	lines := strings.Split(FirstLines(text, rows/2), "\n")
	for i, line := range lines {
		lines[i] = Truncate(line, columns-1)
	}
	c.progress = strings.Join(lines, "\n")
	c.drawProgress()
}

// eraseProgress clears the progress lines and moves the cursor to the start of the first one. The caller holds mu.
func (c *Console) eraseProgress() {
	if c.progress != "" {
		// ESC[K clears a line, and ESC[A moves up. c.Out may be a SafeWriter, which replaces control characters so that records
		// cannot control the terminal. Unwrap returns the writer underneath it.
		fmt.Fprint(Unwrap(c.Out), "\r\x1b[K"+strings.Repeat("\x1b[A\x1b[K", strings.Count(c.progress, "\n")))
	}
}

// drawProgress prints the progress lines. The caller holds mu.
func (c *Console) drawProgress() {
	if c.progress != "" {
		fmt.Fprint(c.Out, c.progress)
	}
}

// LineWriter is an io.Writer that splits a log into lines and passes them to a callback. It is not safe for concurrent
// use.
type LineWriter struct {
	// BytesMax is the maximum line length in bytes. The rest of a longer line is dropped.
	BytesMax int
	// Each is the callback that is called for each line, without its newline.
	Each    func(string)
	partial []byte // the current line, whose newline has not arrived yet
}

func (l *LineWriter) Write(b []byte) (int, error) {
	for part := range bytes.Lines(b) {
		text, isComplete := bytes.CutSuffix(part, []byte{'\n'})
		l.partial = append(l.partial, text[:min(len(text), l.BytesMax-len(l.partial))]...)
		if isComplete {
			l.Each(string(l.partial))
			l.partial = l.partial[:0]
		}
	}
	return len(b), nil
}

// Close passes on the last line if it did not end in a newline.
func (l *LineWriter) Close() {
	if len(l.partial) > 0 {
		l.Each(string(l.partial))
	}
}
