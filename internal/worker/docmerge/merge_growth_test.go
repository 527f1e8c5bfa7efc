package docmerge

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/internal/worker/callee"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func TestMergeCostGrowsLinearly(t *testing.T) {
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
	handles := func(h callee.Func, body string) func() {
		return func() { must(h(t.Context(), workertest.Record(body), &workertest.Emitter{HasErrEdge: true})) }
	}
	lines := func(n int) string { return strings.Repeat("{\"a\":1}\n", n) + "{}" }
	nested := func(n int, v string) string { return strings.Repeat(`{"a":`, n) + v + strings.Repeat("}", n) }
	workertest.CheckLinearGrowth(t, map[string]func(n int) func(){
		"bytes of a field": func(n int) func() { return changes(`"`+strings.Repeat(`x\n`, 30*n)+`"`, "1") },
		"fields of a document": func(n int) func() {
			return merges(workertest.WideObject(n, 1, "0"), mergingRoles(workertest.WideObject(n, 1, "1")), mergingRoles(`{"s":1}`))
		},
		"nesting": func(n int) func() { return changes(nested(n/2, "1"), nested(n/2, "2")) },
		"branches": func(n int) func() {
			return merges(workertest.WideObject(20, 1, "0"), slices.Repeat([]branchStep{mergingRoles(`{"f1":1}`)}, n/150)...)
		},
		"parts of a merge": func(n int) func() {
			return merges(workertest.WideObject(20, 1, "0"), slices.Repeat([]branchStep{mergingRoles(`{"f1":1}`)}, n/10)...)
		},
		"lines of a merge": func(n int) func() {
			parts := []stream.Record{workertest.Record(lines(n)), workertest.Record(lines(n))}
			return func() {
				_, _, err := combineParts(combiner{Object: true, Lines: true}, parts, nil)
				must(err)
			}
		},
		"outputs of a document": func(n int) func() {
			return handles(NewSplitter(&workerconfig.Document{Merge: true}, "role", false).Wrap(func(ctx context.Context, _ stream.Record, em stream.Emitter) error {
				for i := range n {
					must(em.Emit(ctx, stream.Out{Body: fmt.Appendf(nil, `{"i":%d}`, i)}))
				}
				return nil
			}), workertest.WideObject(20, 1, "0"))
		},
	})
}
