package worker

import (
	"net"
	"runtime"
	"strings"
	"testing"

	"weir/internal/tier"
)

// eats is a program that takes memory until it is stopped.
const eats = `python3 -c '
x = []
while True: x.append(bytearray(1 << 20))'`

// A program that runs out of its memory fails its record, and the next one is handled.
func TestMemoryLimit(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	p, ctx := start(t, Config{Sh: `ulimit -v 300000; read x; test "$x" = bad || { echo ok; exit; }; exec ` + eats})
	if err := p.handle(ctx, record("bad"), &fakeEmitter{}); !strings.Contains(text(err), "MemoryError") {
		t.Errorf("error %v", err)
	}
	var em fakeEmitter
	if err := p.handle(ctx, record("good"), &em); err != nil || bodies(&em) != `"ok"` {
		t.Errorf("emitted %s, error %v", bodies(&em), err)
	}
}

// A program or an endpoint that answers without end is stopped early, and costs little memory.
func TestMemoryOfAnswers(t *testing.T) {
	tier.In(t, tier.E2E)
	const much = "head -c 268435456 /dev/zero | tr '\\0' x"
	each, ctx := start(t, Config{Sh: much})
	line, _ := startLine(t, Config{Sh: "read x; " + much})
	frame, _ := startFrame(t, Config{Sh: "head -c 1 >/dev/null; " + much}) // asked, it answers
	stderr, _ := start(t, Config{Sh: "exec >&2; " + much})
	post, _ := startHTTP(t, HTTPConfig{URL: speak(t, "HTTP/1.1 200 OK\r\n\r\n", func(c net.Conn) {
		for p := make([]byte, 1<<20); ; {
			if _, err := c.Write(p); err != nil {
				return
			}
		}
	})})
	stays := func(s *resident) error {
		b := newFakeBatch(1)
		if err := s.handle(ctx, batchOf("a"), b); err != nil {
			return err
		}
		return b.nacks[0]
	}
	for _, tc := range []struct {
		name string
		do   func() error
		err  string
	}{
		{"each", func() error { return each.handle(ctx, record("a"), discard{}) }, "printed more than 1048576 bytes for one record"},
		{"line", func() error { return stays(line.resident) }, "printed more than 1048576 bytes for one record"},
		{"frame", func() error { return stays(frame) }, "is longer than 3211267 bytes"},
		{"http", func() error { return post.handle(ctx, record("a"), discard{}) }, "answered more than 1048576 bytes for one record"},
		{"stderr", func() error { return stderr.handle(ctx, record("a"), &fakeEmitter{errs: true}) }, ""},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := tc.do()
		runtime.ReadMemStats(&after)
		if !strings.Contains(text(err), tc.err) || tc.err == "" && err != nil {
			t.Errorf("%s: error %.200q", tc.name, text(err))
		}
		if took := after.TotalAlloc - before.TotalAlloc; took > 32<<20 {
			t.Errorf("%s: %d MiB", tc.name, took>>20)
		}
	}
}
