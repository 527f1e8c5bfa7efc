package ssh

import (
	"bytes"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// dataPrefix starts a line that announces binary data. The rest of the line is the number of bytes that follow it.
const dataPrefix = messagePrefix + "data "

// maxAnnouncementBytes is the size of that line for the largest chunk, with a newline at each end.
const maxAnnouncementBytes = len("\n" + dataPrefix + "4096\n")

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

// Write sends b in chunks. Other processes may write to the same pipe, such as a background job of the login shell. So each
// chunk is one atomic write together with its announcement, which starts by ending any unfinished line.
func (t *tunnelStream) Write(b []byte) (int, error) {
	for chunk := range slices.Chunk(b, atomicWriteBytes()-maxAnnouncementBytes) {
		t.buf = append(fmt.Appendf(t.buf[:0], "\n%s%d\n", dataPrefix, len(chunk)), chunk...)
		if _, err := t.out.Write(t.buf); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// atomicWriteBytes returns PIPE_BUF, the size up to which a write to a pipe is never mixed with others.
func atomicWriteBytes() int {
	if runtime.GOOS == "linux" {
		return 4096
	}
	return 512 // the minimum of POSIX
}
