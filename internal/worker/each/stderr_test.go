package each

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

// A program that floods stderr neither blocks nor fills the log.
func TestStderrFlood(t *testing.T) {
	var log bytes.Buffer
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: "yes something is wrong | head -c 20000000 >&2; echo fine", Role: "parser", Log: workertest.NewLineLogger(&log)})
	began := time.Now()
	var em workertest.Emitter
	if err := p.handle(ctx, workertest.Record(""), &em); err != nil {
		t.Fatal(err)
	}
	if got := workertest.Format(&em); got != `"fine"` {
		t.Errorf("emitted %s", got)
	}
	seconds := int(time.Since(began)/time.Second) + 1
	if limit := seconds * 2 * 64 << 10; log.Len() > limit { // one second may span two windows
		t.Errorf("logged %d bytes in %d s, want at most %d", log.Len(), seconds, limit)
	}
	if !strings.HasPrefix(log.String(), `msg=stderr role=parser line="something is wrong"`) {
		t.Errorf("log begins %.100q", log.String())
	}
	if !strings.Contains(log.String(), `msg="stderr was too much for the log" role=parser dropped_bytes=`) {
		t.Error("the log does not say what it left out")
	}
}
