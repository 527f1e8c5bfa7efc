package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"weir/internal/platform"
	"weir/node/api"
)

// console is stderr of a run: log lines, and below them, on a terminal only, lines of progress
// that are rewritten in place. Its methods may be called concurrently.
type console struct {
	w        io.Writer
	terminal bool
	names    int // width of the widest node name

	mu       sync.Mutex
	progress string
}

func newConsole(w io.Writer) *console {
	return &console{w: w, terminal: isTerminal(w)}
}

// screen is a terminal that only shows text. Control characters in a record, in a program's output or in a name must not reach the
// terminal. Our own go to the file itself (bare).
type screen struct{ file *os.File }

// Write writes text, printable.
func (s screen) Write(text []byte) (int, error) {
	if _, err := io.WriteString(s.file, printable(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// onScreen is w, or where that is a terminal a screen.
func onScreen(w io.Writer) io.Writer {
	f, ok := w.(*os.File)
	if !ok {
		return w
	}
	if _, err := unix.IoctlGetTermios(int(f.Fd()), platform.GetTermios); err != nil {
		return w
	}
	return screen{f}
}

// bare is w, or of a screen its file.
func bare(w io.Writer) io.Writer {
	if s, ok := w.(screen); ok {
		return s.file
	}
	return w
}

// isTerminal reports whether w is a terminal that moves its cursor when told to.
func isTerminal(w io.Writer) bool {
	_, ok := w.(screen)
	return ok && os.Getenv("TERM") != "dumb"
}

// Write writes a line of the log of a node in this process.
func (c *console) Write(line []byte) (int, error) {
	c.line(strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

// columns is the width of the terminal.
func (c *console) columns() int {
	columns, _ := sizeOf(c.w)
	return columns
}

// sizeOf is the size of a terminal, 80 by 24 where it does not say.
func sizeOf(w io.Writer) (columns, rows int) {
	if f, ok := bare(w).(*os.File); ok {
		if ws, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err == nil && ws.Col > 0 && ws.Row > 0 {
			return int(ws.Col), int(ws.Row)
		}
	}
	return 80, 24
}

// log writes a line of a node's log.
func (c *console) log(node, text string) {
	c.line(fmt.Sprintf("%-*s | %s", c.names, node, text))
}

// line writes a line of our own.
func (c *console) line(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wipe()
	fmt.Fprintln(c.w, text)
	c.draw()
}

// show replaces the lines of progress; "" takes them away.
func (c *console) show(text string) {
	if !c.terminal {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wipe()
	columns, rows := sizeOf(c.w) // what wraps or scrolls away cannot be wiped
	lines := strings.Split(firstLines(text, rows/2), "\n")
	for i, line := range lines {
		lines[i] = cut(line, columns-1)
	}
	c.progress = strings.Join(lines, "\n")
	c.draw()
}

func (c *console) wipe() {
	if c.progress != "" {
		fmt.Fprint(bare(c.w), "\r\x1b[K"+strings.Repeat("\x1b[A\x1b[K", strings.Count(c.progress, "\n")))
	}
}

func (c *console) draw() {
	if c.progress != "" {
		fmt.Fprint(c.w, c.progress)
	}
}

// printable is text with all but tabs and ends of lines that cannot be printed replaced: what a program or an
// endpoint said must not tell a terminal what to do.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) || r == '\t' || r == '\n' {
			return r
		}
		return '?'
	}, text)
}

// cut is the first n characters of text.
func cut(text string, n int) string {
	if r := []rune(text); len(r) > n {
		return string(r[:n])
	}
	return text
}

// progress is what a progress line tells.
type progress struct {
	api.Pipeline
	Status    api.Status
	Nodes     int // started
	PerSecond float64
	Took      time.Duration
	Total     int64 // bytes that the taps have to read; 0 = not known
}

// line says how far a pipeline is, in at most width characters where that can be: what matters
// less is left out first.
func (p progress) line(width int) string {
	took := fmt.Sprintf("%.0fs", p.Took.Seconds())
	switch {
	case p.RecordsIn == 0 && p.State == "running":
		return fmt.Sprintf("%s  nothing read yet on %s  %s", p.Name, plural(uint64(p.Nodes), "node"), took)
	case p.RecordsIn == 0: // a role without a node will soon have one
		return fmt.Sprintf("%s  starting %s  %s", p.Name, plural(uint64(p.Nodes), "node"), took)
	case p.State == "waiting":
		return fmt.Sprintf("%s waits: %s", p.Name, p.Reason)
	}
	leader := p.Status.Leader
	if leader == "" {
		leader = "none"
	}
	parts := []string{
		p.Name, plural(p.LinesIn, "line") + " in", count(p.LinesOut) + " out", took + p.left(),
		count(uint64(p.PerSecond)) + "/s", "held " + api.Size(heldBytes(p.Status)), "leader " + leader,
	}
	line := strings.Join(parts, "  ")
	for len(parts) > 1 && utf8.RuneCountInString(line) > width {
		parts = parts[:len(parts)-1]
		line = strings.Join(parts, "  ")
	}
	return line
}

// left is how much is read, and how long the rest takes at the pace so far; "" where that is not known.
func (p progress) left() string {
	if p.Total == 0 || p.BytesIn == 0 {
		return ""
	}
	share := float64(p.BytesIn) / float64(p.Total)
	if share >= 1 {
		return "  all read"
	}
	return fmt.Sprintf("  %.0f %% read, %.0fs left", 100*share, p.Took.Seconds()*(1-share)/share)
}

func heldBytes(st api.Status) int64 {
	var sum int64
	for _, n := range st.Nodes {
		sum += n.HeldBytes
	}
	return sum
}

// plural and count write figures as the nodes do.
var plural, count = api.Plural[uint64], api.Count

// micros writes microseconds in the unit a reader expects.
func micros(us int64) string {
	switch d := time.Duration(us) * time.Microsecond; {
	case us <= 0:
		return "-"
	case d < time.Millisecond:
		return fmt.Sprintf("%d µs", us)
	case d < time.Second:
		return fmt.Sprintf("%.1f ms", float64(us)/1e3)
	default:
		return fmt.Sprintf("%.2f s", d.Seconds())
	}
}
