// Package terminal writes for people: tables, progress lines that are redrawn in place, and a full-screen view. It keeps control
// characters in foreign text away from the terminal, and knows nothing of pipelines.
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

// enterScreen switches a terminal to its other screen, without a cursor and without wrapping lines. leaveScreen switches back.
const enterScreen, leaveScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l", "\x1b[?7h\x1b[?25h\x1b[?1049l"

// SafeWriter is a terminal that only shows text. Control characters in a record, in a program's output or in a name must not reach the
// terminal. Our own go to the file itself (Bare).
type SafeWriter struct{ file io.Writer }

// Write writes text, printable.
func (s SafeWriter) Write(text []byte) (int, error) {
	if _, err := io.WriteString(s.file, Sanitize(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// WrapIfTerminal is w, or where that is a terminal a screen.
func WrapIfTerminal(w io.Writer) io.Writer {
	f, ok := fileOf(w)
	if !ok {
		return w
	}
	if _, err := unix.IoctlGetTermios(int(f.Fd()), platform.GetTermios); err != nil {
		return w
	}
	return SafeWriter{w}
}

// fileOf returns the file that w is, or that it is the queue of.
func fileOf(w io.Writer) (*os.File, bool) {
	if q, ok := w.(*LogQueue); ok {
		w = q.Out
	}
	f, ok := w.(*os.File)
	return f, ok
}

// Unwrap is w, or of a screen its file.
func Unwrap(w io.Writer) io.Writer {
	if s, ok := w.(SafeWriter); ok {
		return s.file
	}
	return w
}

// IsInteractive reports whether w is a terminal that moves its cursor when told to.
func IsInteractive(w io.Writer) bool {
	_, ok := w.(SafeWriter)
	return ok && os.Getenv("TERM") != "dumb"
}

// Size is the size of a terminal, 80 by 24 where it does not say.
func Size(w io.Writer) (columns, rows int) {
	if f, ok := fileOf(Unwrap(w)); ok {
		if ws, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err == nil && ws.Col > 0 && ws.Row > 0 {
			return int(ws.Col), int(ws.Row)
		}
	}
	return 80, 24
}

// EnterFullScreen switches to the terminal's other screen, and calls quit when q is typed. The function that it returns undoes all that.
func EnterFullScreen(w io.Writer, quit func()) (leave func()) {
	before, err := unix.IoctlGetTermios(unix.Stdin, platform.GetTermios)
	if err != nil { // there is no keyboard
		return func() {}
	}
	keys := *before
	keys.Lflag &^= unix.ICANON | unix.ECHO
	keys.Cc[unix.VMIN], keys.Cc[unix.VSUSP], keys.Cc[unix.VQUIT] = 1, 0, 0 // the last two would leave the shell on this screen
	_ = unix.IoctlSetTermios(unix.Stdin, platform.SetTermios, &keys)       // else q needs Enter
	fmt.Fprint(w, enterScreen)
	go func() { // ended by q, or with the process: nothing can interrupt the read
		for key := make([]byte, 1); key[0] != 'q'; {
			if _, err := os.Stdin.Read(key); err != nil {
				break
			}
		}
		quit()
	}()
	return func() {
		fmt.Fprint(w, leaveScreen)
		_ = unix.IoctlSetTermios(unix.Stdin, platform.SetTermios, before) // the terminal has gone
	}
}

// Sanitize is text with all but tabs and ends of lines that cannot be printed replaced: what a program or an
// endpoint said must not tell a terminal what to do.
func Sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) || r == '\t' || r == '\n' {
			return r
		}
		return '?'
	}, text)
}

// Truncate is the first n characters of text.
func Truncate(text string, n int) string {
	if r := []rune(text); len(r) > n {
		return string(r[:n])
	}
	return text
}

// WordWrap breaks the lines of a text between words, so that they fit so many columns.
func WordWrap(text string, columns int) string {
	b := new(strings.Builder)
	for line := range strings.Lines(text) {
		at := 0
		for word := range strings.SplitAfterSeq(line, " ") {
			if at > 0 && at+len(word) > columns {
				b.WriteString("\n  ")
				at = 2
			}
			b.WriteString(word)
			at += len(word)
		}
	}
	return b.String()
}

// FirstLines returns at most n lines of a text.
func FirstLines(text string, n int) string {
	lines := strings.SplitAfter(text, "\n")
	return strings.Join(lines[:min(len(lines), max(n, 1))], "")
}
