package ssh

import (
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// dataPrefix starts a line that announces binary data. The rest of the line is the number of bytes that follow it.
const dataPrefix = messagePrefix + "data "

// sessionSplitter separates what one end of an ssh session receives into lines of text and the bytes of the tunnel.
type sessionSplitter struct {
	onLine func(line string) // receives each line, cut off at maxLineBytes
	data   io.Writer

	line      []byte // the current line, whose newline has not arrived yet
	dataBytes int    // how much of the announced data has not arrived yet
}

func (s *sessionSplitter) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		if n := min(s.dataBytes, len(rest)); n > 0 {
			_, _ = s.data.Write(rest[:n]) // After the tunnel has closed, the lines still matter.
			s.dataBytes, rest = s.dataBytes-n, rest[n:]
			continue
		}
		text, after, isComplete := bytes.Cut(rest, []byte{'\n'})
		s.line, rest = append(s.line, text[:min(len(text), maxLineBytes-len(s.line))]...), after
		if isComplete {
			s.finishLine()
		}
	}
	return len(b), nil
}

func (s *sessionSplitter) finishLine() {
	line := string(s.line)
	s.line = s.line[:0]
	if count, isData := strings.CutPrefix(line, dataPrefix); isData {
		s.dataBytes, _ = strconv.Atoi(count) // The tunnel rejects whatever a wrong count passes to it.
		return
	}
	s.onLine(line)
}

// tunnelStream is the byte stream over which two nodes exchange packets where UDP does not connect them. It reads the
// data of a sessionSplitter, and writes to the session. Only one goroutine may write at a time.
type tunnelStream struct {
	*io.PipeReader
	out io.Writer
	buf []byte
}

// Write sends the announcement and the data in one call, so that no other goroutine's line comes between them.
func (t *tunnelStream) Write(b []byte) (int, error) {
	t.buf = append(fmt.Appendf(t.buf[:0], "%s%d\n", dataPrefix, len(b)), b...)
	if _, err := t.out.Write(t.buf); err != nil {
		return 0, err
	}
	return len(b), nil
}
