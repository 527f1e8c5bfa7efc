package kafka

import (
	"testing"

	"weir/internal/connector"
	"weir/internal/failure/exitcode"
)

func TestGroupOffsetsWithoutDownstreamState(t *testing.T) {
	t.Parallel()
	f := newFakeCluster(t, 1, nil)
	f.produceWords(0, "a b")
	settings := TapSettings{Group: "g", UntilEnd: true}
	total := TapConfig{TapSettings: settings, Counted: connector.DownstreamAccumulators{Keeper: "count", Replaces: "count"}}
	first := readToEnd(t, f.newTap(total), "t/0", nil)
	f.produceWords(0, "c")
	equal(t, "a run with the position", readToEnd(t, f.newTap(total).Beyond(first.lastPosition()), "t/0", nil).String(), "_ c")

	r := must(f.newTap(total).Open(t.Context(), "t/0", nil))
	_, _, err := r.Next(testContext(t))
	assertFailsWith(t, err, exitcode.Config, "start over with --from-start")
	check(t, r.Close())

	dedupe := TapConfig{TapSettings: settings, Counted: connector.DownstreamAccumulators{Keeper: "once"}}
	equal(t, "a dedupe without the position", readToEnd(t, f.newTap(dedupe), "t/0", nil).String(), "_")
	f.log.assertContains(t, "role=once")

	check(t, f.newTap(total).ClearState(testContext(t), func(string) {}))
	equal(t, "after the remedy", readToEnd(t, f.newTap(total), "t/0", nil).String(), "_ a b c")
}
