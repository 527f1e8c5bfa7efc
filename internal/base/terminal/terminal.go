// Package terminal formats output for people: tables, progress lines that are redrawn in place, and a full-screen view.
// It also keeps control characters in untrusted text away from the terminal. It knows nothing about pipelines.
package terminal

import (
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
)

// enterAltScreen switches to the terminal's alternate screen, hides the cursor and turns off line wrapping.
// leaveAltScreen undoes all three.
const enterAltScreen, leaveAltScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l", "\x1b[?7h\x1b[?25h\x1b[?1049l"

// SafeWriter writes to a terminal, replacing control characters. Records, program output and names may contain escape
// sequences, which the terminal must not interpret. To send escape sequences on purpose, bypass it with Unwrap.
type SafeWriter struct{ out io.Writer }

// Write writes text after passing it through Sanitize.
func (s SafeWriter) Write(text []byte) (int, error) {
	if _, err := io.WriteString(s.out, Sanitize(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// WrapIfTerminal returns a SafeWriter for w if w is a terminal, and otherwise w itself.
func WrapIfTerminal(w io.Writer) io.Writer {
	f, ok := underlyingFile(w)
	if !ok {
		return w
	}
	if _, err := unix.IoctlGetTermios(int(f.Fd()), platform.GetTermios); err != nil {
		return w
	}
	return SafeWriter{w}
}

// underlyingFile returns the file that w writes to, if w is a file, or a LogQueue that buffers log output for a file.
func underlyingFile(w io.Writer) (*os.File, bool) {
	if q, ok := w.(*LogQueue); ok {
		w = q.Out
	}
	f, ok := w.(*os.File)
	return f, ok
}

// Unwrap returns the writer inside w if w is a SafeWriter, and otherwise w itself.
func Unwrap(w io.Writer) io.Writer {
	if s, ok := w.(SafeWriter); ok {
		return s.out
	}
	return w
}

// IsInteractive reports whether w, a result of WrapIfTerminal, is a terminal that supports cursor movement.
func IsInteractive(w io.Writer) bool {
	_, ok := w.(SafeWriter)
	return ok && os.Getenv("TERM") != "dumb"
}

// Size returns the dimensions of the terminal that w writes to, or 80 by 24 if they are unknown.
func Size(w io.Writer) (columns, rows int) {
	if f, ok := underlyingFile(Unwrap(w)); ok {
		if ws, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err == nil && ws.Col > 0 && ws.Row > 0 {
			return int(ws.Col), int(ws.Row)
		}
	}
	return 80, 24
}

// EnterFullScreen switches to the terminal's alternate screen, and calls quit when the user types q or stdin ends. The
// returned function restores the screen and the terminal settings.
func EnterFullScreen(w io.Writer, quit func()) (leave func()) {
	saved, err := unix.IoctlGetTermios(unix.Stdin, platform.GetTermios)
	if err != nil { // stdin is not a terminal.
		return func() {}
	}
	settings := *saved
	settings.Lflag &^= unix.ICANON | unix.ECHO
	// Make a read return after one key, and disable Ctrl-Z and Ctrl-\, which would leave the shell on the alternate screen.
	settings.Cc[unix.VMIN], settings.Cc[unix.VSUSP], settings.Cc[unix.VQUIT] = 1, 0, 0
	_ = unix.IoctlSetTermios(unix.Stdin, platform.SetTermios, &settings) // If this fails, q has to be followed by Enter.
	fmt.Fprint(w, enterAltScreen)
	go func() { // Ends at q, or with the process: the read cannot be interrupted.
		for key := make([]byte, 1); key[0] != 'q'; {
			if _, err := os.Stdin.Read(key); err != nil {
				break
			}
		}
		quit()
	}()
	return func() {
		fmt.Fprint(w, leaveAltScreen)
		_ = unix.IoctlSetTermios(unix.Stdin, platform.SetTermios, saved) // Fails only if the terminal has been closed.
	}
}

// Sanitize replaces every unprintable character of text, except tabs and newlines, with a question mark. Output from a
// program or an endpoint must not be able to control the terminal.
func Sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) || r == '\t' || r == '\n' {
			return r
		}
		return '?'
	}, text)
}

// Truncate returns at most the first n characters of text.
func Truncate(text string, n int) string {
	if r := []rune(text); len(r) > n {
		return string(r[:n])
	}
	return text
}

// WordWrap breaks the lines of text between words, so that they fit the given number of columns. Continuation lines
// are indented by two spaces.
func WordWrap(text string, columns int) string {
	b := new(strings.Builder)
	for line := range strings.Lines(text) {
		column := 0
		for word := range strings.SplitAfterSeq(line, " ") {
			if column > 0 && column+len(word) > columns {
				b.WriteString("\n  ")
				column = 2
			}
			b.WriteString(word)
			column += len(word)
		}
	}
	return b.String()
}

// FirstLines returns at most the first n lines of text. An n below 1 counts as 1.
func FirstLines(text string, n int) string {
	lines := strings.SplitAfter(text, "\n")
	return strings.Join(lines[:min(len(lines), max(n, 1))], "")
}
