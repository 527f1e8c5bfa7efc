package worker

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/docmerge"
	"weir/stream"
)

// minCPUTime returns the lowest CPU time of this process over several calls of f.
func minCPUTime(f func()) time.Duration {
	used := func() time.Duration {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	var times []time.Duration
	for range 3 {
		began, calls := used(), 0
		for ; used()-began < 20*time.Millisecond; calls++ {
			f()
		}
		times = append(times, (used()-began)/time.Duration(max(calls, 1)))
	}
	return slices.Min(times)
}

// A record that is ten times as large must cost about ten times as much. Quadratic growth would cost a hundred times.
func TestCostGrowsLinearly(t *testing.T) {
	tier.In(t, tier.Figures)
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	merges := func(doc string, branches ...branchStep) func() {
		return func() { _, _, err := forkAndMerge(doc, nil, true, branches...); must(err) }
	}
	changes := func(old, value string) func() {
		return merges(`{"v":`+old+`}`, mergingRoles(`{"v":`+value+`}`), mergingRoles(`{"s":1}`))
	}
	handles := func(h recordFunc, body string) func() {
		return func() { must(h(t.Context(), makeRecord(body), &fakeEmitter{hasErrEdge: true})) }
	}
	each := func(sh, body string) func() {
		p, _ := newTestProgram(t, Config{Sh: sh})
		return handles(p.handle, body)
	}
	line := func(body string) func() { l, _ := startLine(t, Config{Sh: "cat"}); return handles(l.handleOne, body) }
	parses := func(answer string) func() {
		dir := t.TempDir()
		must(os.WriteFile(filepath.Join(dir, "rest"), []byte(strings.TrimPrefix(answer, `{"id":1,`)+"\n"), 0o600))
		frames, _ := startFrame(t, Config{Dir: dir, RecordMax: 64 << 20, Sh: frameScript(`printf '{"id":%s,"done":true,' $id; cat rest`)})
		return handles(frames.handleOne, "a")
	}
	lines := func(n int) string { return strings.Repeat("{\"a\":1}\n", n) + "{}" }
	nested := func(n int, v string) string { return strings.Repeat(`{"a":`, n) + v + strings.Repeat("}", n) }
	for name, of := range map[string]func(n int) func(){
		"bytes, mode each":   func(n int) func() { return each("cat", strings.Repeat("x", 100*n)) },
		"bytes, mode line":   func(n int) func() { return line(strings.Repeat("x", 100*n)) },
		"bytes of a frame":   func(n int) func() { return parses(`{"id":1,"body":"` + strings.Repeat(`\u00e9xxxx`, 10*n) + `"}`) },
		"bytes of a field":   func(n int) func() { return changes(`"`+strings.Repeat(`x\n`, 30*n)+`"`, "1") },
		"lines, mode each":   func(n int) func() { return each("cat", lines(10*n)) },
		"lines, mode line":   func(n int) func() { return line(lines(10 * n)) },
		"lines of stderr":    func(n int) func() { return each("cat >&2", lines(10*n)) },
		"headers of a frame": func(n int) func() { return parses(`{"id":1,"body":"","header":` + wideObject(2*n, 1, `""`) + `}`) },
		"fields of a document": func(n int) func() {
			return merges(wideObject(n, 1, "0"), mergingRoles(wideObject(n, 1, "1")), mergingRoles(`{"s":1}`))
		},
		"nesting": func(n int) func() { return changes(nested(n/2, "1"), nested(n/2, "2")) },
		"branches": func(n int) func() {
			return merges(wideObject(20, 1, "0"), slices.Repeat([]branchStep{mergingRoles(`{"f1":1}`)}, n/150)...)
		},
		"parts of a merge": func(n int) func() {
			return merges(wideObject(20, 1, "0"), slices.Repeat([]branchStep{mergingRoles(`{"f1":1}`)}, n/10)...)
		},
		"lines of a merge": func(n int) func() {
			parts := []stream.Record{makeRecord(lines(n)), makeRecord(lines(n))}
			return func() {
				_, _, err := docmerge.Combine(docmerge.Config{Object: true, Lines: true}, parts, nil)
				must(err)
			}
		},
		"outputs of a document": func(n int) func() {
			return handles(withDocuments(&Document{Merge: true}, "role", func(ctx context.Context, _ stream.Record, em stream.Emitter) error {
				for i := range n {
					must(em.Emit(ctx, stream.Out{Body: fmt.Appendf(nil, `{"i":%d}`, i)}))
				}
				return nil
			}), wideObject(20, 1, "0"))
		},
	} {
		usual, large := minCPUTime(of(1000)), minCPUTime(of(10_000))
		tier.AtMost(t, fmt.Sprintf("%s: CPU time of ten times as many, in units of %v", name, usual), int(large/usual), 30)
	}
}
