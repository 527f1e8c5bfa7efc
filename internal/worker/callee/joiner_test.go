package callee

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"weir/internal/worker/proc"
	"weir/stream"
)

// A record may have 65,536 dead letters, but a large block may have more bad lines than that.
func TestManyBadLinesShareDeadLetters(t *testing.T) {
	p := &Role{Program: proc.Program{MaxOutput: stream.RecordBytesMax + 1}}
	const lines, line = 200_000, "0123456789"
	r := stream.Record{Attempt: 1, Out: stream.Out{Body: bytes.Repeat([]byte(line+"\ngood\n"), lines)}}
	b, why := p.NewJoiner(&r, nil), errors.New("bad")
	for i := range lines {
		b.addDeadLetter(r.Body[16*i:][:len(line)], 2*i+1, why)
	}
	var got []byte
	for _, o := range b.deadLetters {
		if got = append(append(got, o.Body...), '\n'); len(o.Body) > stream.RecordBytesMax {
			t.Errorf("a letter of %d bytes", len(o.Body))
		}
	}
	last := b.deadLetters[len(b.deadLetters)-1].Header[stream.HeaderLine]
	if len(b.deadLetters) > 1<<16 || string(got) != strings.Repeat(line+"\n", lines) || !strings.HasSuffix(last, ",...") {
		t.Errorf("%d letters with %d bytes; the last has the lines %s", len(b.deadLetters), len(got), last)
	}
}
