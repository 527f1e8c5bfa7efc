package worker

import (
	"net"
	"runtime"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/internal/worker/longrun"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

// memoryHogScript allocates memory until it is stopped.
const memoryHogScript = `python3 -c '
x = []
while True: x.append(bytearray(1 << 20))'`

// A program that exceeds its memory limit fails its record, and the next record is handled normally.
func TestMemoryLimit(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: `ulimit -v 300000; read x; test "$x" = bad || { echo ok; exit; }; exec ` + memoryHogScript})
	if err := p.HandleOne(ctx, workertest.Record("bad"), &workertest.Emitter{}); !strings.Contains(workertest.ErrText(err), "MemoryError") {
		t.Errorf("error %v", err)
	}
	var em workertest.Emitter
	if err := p.HandleOne(ctx, workertest.Record("good"), &em); err != nil || workertest.Format(&em) != `"ok"` {
		t.Errorf("emitted %s, error %v", workertest.Format(&em), err)
	}
}

// A program or an endpoint whose response never ends is stopped early, and costs little memory.
func TestEndlessResponseUsesBoundedMemory(t *testing.T) {
	tier.In(t, tier.E2E)
	const much = "head -c 268435456 /dev/zero | tr '\\0' x"
	each, ctx := newTestProgram(t, workerconfig.Config{Sh: much})
	line, _ := startLine(t, workerconfig.Config{Sh: "read x; " + much})
	frame, _ := startFrame(t, workerconfig.Config{Sh: "head -c 1 >/dev/null; " + much}) // waits for a request before it responds
	stderr, _ := newTestProgram(t, workerconfig.Config{Sh: "exec >&2; " + much})
	post, _ := startHTTP(t, workerconfig.HTTPConfig{URL: workertest.StartRawServer(t, "HTTP/1.1 200 OK\r\n\r\n", func(c net.Conn) {
		for p := make([]byte, 1<<20); ; {
			if _, err := c.Write(p); err != nil {
				return
			}
		}
	})})
	stays := func(s *longrun.Handler) error {
		b := workertest.NewResults(1)
		if err := s.HandleRecords(ctx, workertest.Records("a"), b); err != nil {
			return err
		}
		return b.Nacks[0]
	}
	for _, tc := range []struct {
		name string
		do   func() error
		err  string
	}{
		{"each", func() error { return each.HandleOne(ctx, workertest.Record("a"), workertest.Discard{}) }, "printed more than 1048576 bytes for one record"},
		{"line", func() error { return stays(line.Handler) }, "printed more than 1048576 bytes for one record"},
		{"frame", func() error { return stays(frame.Handler) }, "is longer than 3211267 bytes"},
		{"http", func() error { return post.HandleOne(ctx, workertest.Record("a"), workertest.Discard{}) }, "returned more than 1048576 bytes for one record"},
		{"stderr", func() error {
			return stderr.HandleOne(ctx, workertest.Record("a"), &workertest.Emitter{HasErrEdge: true})
		}, ""},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := tc.do()
		runtime.ReadMemStats(&after)
		if !strings.Contains(workertest.ErrText(err), tc.err) || tc.err == "" && err != nil {
			t.Errorf("%s: error %.200q", tc.name, workertest.ErrText(err))
		}
		if took := after.TotalAlloc - before.TotalAlloc; took > 32<<20 {
			t.Errorf("%s: %d MiB", tc.name, took>>20)
		}
	}
}
