package kafka

import (
	"testing"

	"weir/internal/connector"
	"weir/internal/exitcode"
)

func TestOffsetsWithoutState(t *testing.T) {
	t.Parallel()
	f := newFake(t, 1, nil)
	f.put(0, "a b")
	settings := TapSettings{Group: "g", UntilEnd: true}
	total := TapConfig{TapSettings: settings, Counted: connector.Counted{Keeper: "count", Replaces: "count"}}
	first := pass(t, f.tap(total), "t/0", nil)
	f.put(0, "c")
	equal(t, "a run with the position", pass(t, f.tap(total).Beyond(first.last()), "t/0", nil).String(), "_ c")

	r := must(f.tap(total).Open(t.Context(), "t/0", nil))
	_, _, err := r.Next(patient(t))
	failsWith(t, err, exitcode.Config, "start over with --from-start")
	check(t, r.Close())

	dedupe := TapConfig{TapSettings: settings, Counted: connector.Counted{Keeper: "once"}}
	equal(t, "a dedupe without the position", pass(t, f.tap(dedupe), "t/0", nil).String(), "_")
	f.log.has(t, "role=once")

	check(t, f.tap(total).ClearState(patient(t), func(string) {}))
	equal(t, "after the remedy", pass(t, f.tap(total), "t/0", nil).String(), "_ a b c")
}
