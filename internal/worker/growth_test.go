package worker

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/internal/worker/callee"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

func TestCostGrowsLinearly(t *testing.T) {
	tier.In(t, tier.Figures)
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	handles := func(h callee.Func, body string) func() {
		return func() { must(h(t.Context(), workertest.Record(body), &workertest.Emitter{HasErrEdge: true})) }
	}
	each := func(sh, body string) func() {
		p, _ := newTestProgram(t, workerconfig.Config{Sh: sh})
		return handles(p.HandleOne, body)
	}
	line := func(body string) func() {
		l, _ := startLine(t, workerconfig.Config{Sh: "cat"})
		return handles(l.HandleOne, body)
	}
	parses := func(answer string) func() {
		dir := t.TempDir()
		must(os.WriteFile(filepath.Join(dir, "rest"), []byte(strings.TrimPrefix(answer, `{"id":1,`)+"\n"), 0o600))
		frames, _ := startFrame(t, workerconfig.Config{Dir: dir, RecordMax: 64 << 20, Sh: workertest.FrameScript(`printf '{"id":%s,"done":true,' $id; cat rest`)})
		return handles(frames.HandleOne, "a")
	}
	lines := func(n int) string { return strings.Repeat("{\"a\":1}\n", n) + "{}" }
	workertest.CheckLinearGrowth(t, map[string]func(n int) func(){
		"bytes, mode each": func(n int) func() { return each("cat", strings.Repeat("x", 100*n)) },
		"bytes, mode line": func(n int) func() { return line(strings.Repeat("x", 100*n)) },
		"bytes of a frame": func(n int) func() { return parses(`{"id":1,"body":"` + strings.Repeat(`\u00e9xxxx`, 10*n) + `"}`) },
		"lines, mode each": func(n int) func() { return each("cat", lines(10*n)) },
		"lines, mode line": func(n int) func() { return line(lines(10 * n)) },
		"lines of stderr":  func(n int) func() { return each("cat >&2", lines(10*n)) },
		"headers of a frame": func(n int) func() {
			return parses(`{"id":1,"body":"","header":` + workertest.WideObject(2*n, 1, `""`) + `}`)
		},
	})
}
