package proc

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// newLineLogger returns a logger that writes one line per entry, with only the attributes that this package sets.
func newLineLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
				return slog.Attr{}
			}
			return a
		},
	}))
}

func TestTailLogsLines(t *testing.T) {
	long := strings.Repeat("y", maxLogLineBytes)
	for _, tc := range []struct{ in, want string }{
		{"", ""},
		{"one\n", "msg=stderr line=one\n"},
		{"one\n\ntwo\r\nrest", "msg=stderr line=one\nmsg=stderr line=two\nmsg=stderr line=rest\n"},
		{long + "\n", "msg=stderr line=" + long + "\n"},
		{long + "z\nnext\n", "msg=stderr line=" + long + "\nmsg=stderr line=z\nmsg=stderr line=next\n"},
	} {
		for _, r := range []io.Reader{
			strings.NewReader(tc.in),
			iotest.OneByteReader(strings.NewReader(tc.in)),
			iotest.HalfReader(strings.NewReader(tc.in)),
		} {
			var log bytes.Buffer
			var tl Tail
			tl.Prepare(&OutputLog{Name: "stderr", Log: newLineLogger(&log)}, func([]byte) {})
			if _, err := tl.ReadFrom(r); err != nil {
				t.Fatal(err)
			}
			tl.Flush()
			if log.String() != tc.want {
				t.Errorf("%.20q by %T: logged %.200q, want %.200q", tc.in, r, log.String(), tc.want)
			}
		}
	}
}

// A program that writes to stderr as fast as we read must not delay a response that waits for ReadPending.
func TestReadPendingIgnoresLaterOutput(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	told := 0
	tl := Tail{buf: make([]byte, 0, tailBufferBytes)}
	tl.Prepare(&OutputLog{Log: slog.New(slog.DiscardHandler)}, func([]byte) {
		if told++; told < 1000 {
			fmt.Fprintln(w, "more")
		}
	})
	if tl.conn, err = r.SyscallConn(); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(w, "one\ntwo\n")
	if tl.ReadPending(); told != 2 {
		t.Errorf("told of %d lines, want the 2 that were there", told)
	}
}

func TestTailRetainsLastBytes(t *testing.T) {
	var all bytes.Buffer
	for i := range 20_000 {
		fmt.Fprintf(&all, "line %d\n", i)
	}
	want := strings.TrimSpace(all.String())
	want = want[len(want)-MaxErrorTextBytes:]
	var tl Tail
	tl.Prepare(&OutputLog{Log: slog.New(slog.DiscardHandler)}, func([]byte) {})
	if _, err := tl.ReadFrom(iotest.HalfReader(bytes.NewReader(all.Bytes()))); err != nil {
		t.Fatal(err)
	}
	if got := tl.Excerpt(); got != want {
		t.Errorf("kept %q, want %q", got, want)
	}
	if cap(tl.buf) > tailBufferBytes {
		t.Errorf("holds %d bytes, limit %d", cap(tl.buf), tailBufferBytes)
	}
	tl.Prepare(tl.log, tl.onLine)
	if got := tl.Excerpt(); got != "" {
		t.Errorf("after begin %q is kept", got)
	}
}

func TestLogRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := &OutputLog{Name: "stderr", Log: newLineLogger(&log)}
		full := bytes.Repeat([]byte("x"), logBytesPerSecond-1-2*logLineOverheadBytes)
		for _, step := range []struct {
			line []byte
			wait time.Duration
			want string
		}{
			{full, 0, "msg=stderr line=" + string(full) + "\n"},
			{[]byte("a"), 0, "msg=stderr line=a\n"},
			{[]byte("over"), 0, "msg=\"stderr was too much for the log\" dropped_bytes=4\n"},
			{[]byte("b"), 0, ""},
			{[]byte("bb"), 900 * time.Millisecond, ""},
			{[]byte("c"), 100 * time.Millisecond, "msg=\"stderr was too much for the log\" dropped_bytes=3\nmsg=stderr line=c\n"},
			{[]byte("d"), time.Second, "msg=stderr line=d\n"},
		} {
			time.Sleep(step.wait)
			log.Reset()
			l.logLine(step.line, "")
			if log.String() != step.want {
				t.Errorf("%.20q logged %.100q, want %.100q", step.line, log.String(), step.want)
			}
		}
	})
}
