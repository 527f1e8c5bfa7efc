package kafka

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/connector"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/failure/exitcode"
)

func TestGroupOffsetsWithoutDownstreamState(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	f.produceWords(0, "a b")
	settings := kafkaconfig.TapSettings{Group: "g", UntilEnd: true}
	total := TapConfig{TapSettings: settings, Counted: connector.DownstreamAccumulators{Keeper: "count", Replaces: "count"}}
	first := readToEnd(t, f.newTap(total), "t/0", nil)
	f.produceWords(0, "c")
	equal(t, "a run with the position", readToEnd(t, f.newTap(total).SkipHistory(first.lastPosition()), "t/0", nil).String(), "_ c")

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

func TestGroupThatHadMembersIsReported(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	f.produceWords(0, "a")
	member := f.newClient(kgo.ConsumerGroup("inherited"), kgo.ConsumeTopics("t"), kgo.FetchMaxWait(50*time.Millisecond))
	check(t, member.CommitRecords(testContext(t), member.PollFetches(testContext(t)).Records()...))
	check(t, member.LeaveGroupContext(testContext(t)))
	for _, group := range []string{"g", "g", "inherited"} {
		readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: group, UntilEnd: true}}), "t/0", nil)
		equal(t, "a warning for "+group, strings.Contains(f.log.text.String(), "has had other consumers"), group == "inherited")
	}
}
