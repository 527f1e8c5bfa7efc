package ssh

import (
	"bytes"
	"io"
	"slices"
	"testing"
)

// FuzzSessionSplitter checks that any data passes unchanged between two lines, however the session is split into reads.
func FuzzSessionSplitter(f *testing.F) {
	f.Add([]byte("a\nb"), uint8(0))
	f.Add([]byte(dataPrefix+"-5\n"+dataPrefix+"99999999999999999999\nx"), uint8(7))
	f.Fuzz(func(t *testing.T, data []byte, readSize uint8) {
		_, _ = (&sessionSplitter{onLine: func(string) {}, data: io.Discard}).Write(data) // must not panic
		session := bytes.NewBufferString("before\n")
		_, _ = (&tunnelStream{out: session}).Write(data)
		session.WriteString("after\n")
		var lines []string
		var got bytes.Buffer
		splitter := sessionSplitter{onLine: func(line string) { lines = append(lines, line) }, data: &got}
		for chunk := range slices.Chunk(session.Bytes(), int(readSize)+1) {
			_, _ = splitter.Write(chunk)
		}
		lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" }) // one precedes each chunk
		if !bytes.Equal(got.Bytes(), data) || !slices.Equal(lines, []string{"before", "after"}) {
			t.Errorf("got data %q and lines %q, want %q between two lines", &got, lines, data)
		}
	})
}

// sharedPipe inserts another process's output wherever a pipe allows that.
type sharedPipe struct{ out io.Writer }

func (p sharedPipe) Write(b []byte) (int, error) {
	for chunk := range slices.Chunk(b, atomicWriteBytes()) {
		_, _ = p.out.Write(append([]byte("."), chunk...))
	}
	return len(b), nil
}

func TestTunnelSurvivesForeignOutput(t *testing.T) {
	data := bytes.Repeat([]byte("packet"), 5000)
	var got bytes.Buffer
	_, err := (&tunnelStream{out: sharedPipe{&sessionSplitter{onLine: func(string) {}, data: &got}}}).Write(data)
	if err != nil || !bytes.Equal(got.Bytes(), data) {
		t.Errorf("got %d bytes and error %v, want the %d bytes unchanged", got.Len(), err, len(data))
	}
}
