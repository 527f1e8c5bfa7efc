package kafka

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/tier"
	"weir/topology"
)

// The tap reads what kcat writes with each compression codec, and kcat reads what the sink writes. kcat and the sink
// assign a key to the same partition.
func TestInteroperatesWithKcat(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "kcat")
	t.Parallel()
	servertest.EachKafka(t, func(t *testing.T, brokers []string) {
		theirs, ours := kafkatest.NewTopic(t, brokers), kafkatest.NewTopic(t, brokers)
		kcat := func(stdin string, args ...string) []string {
			cmd := exec.CommandContext(testContext(t), "kcat", append([]string{"-q", "-b", strings.Join(brokers, ",")}, args...)...)
			cmd.Stdin = strings.NewReader(stdin)
			return slices.Sorted(strings.Lines(string(must(cmd.Output()))))
		}
		var lines []string
		for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
			text := ""
			for i := range 40 {
				lines = append(lines, fmt.Sprintf(`{"id":%d,"codec":%q}`, i*1000, codec))
				text += fmt.Sprintf("%d\t%s\n", i*1000, lines[len(lines)-1])
			}
			kcat(text, "-P", "-t", theirs, "-K\t", "-H", "h=v", "-z", codec, "-X", "partitioner=murmur2")
		}
		tap := must(NewTap(TapConfig{TapSettings: kafkaconfig.TapSettings{KafkaTopic: kafkaconfig.KafkaTopic{Brokers: brokers, Topic: theirs}, Group: theirs, UntilEnd: true}}))
		var read []string
		for i, partition := range must(tap.Partitions(testContext(t))) {
			got := readToEnd(t, tap, partition, nil)
			for _, r := range got.records {
				read = append(read, fmt.Sprintf("%d %s %s %s\n", i, r.Key, r.Body, r.Header["h"]))
			}
			equal(t, "lag", must(tap.Lag(testContext(t), partition, got.positions[0])).Behind, int64(len(got.records)))
			equal(t, "what the group has not had", readToEnd(t, tap, partition, nil).String(), "_")
		}
		slices.Sort(read)
		equal(t, "records", len(read), len(lines))
		sink := newSink(t, kafkaconfig.KafkaTopic{Brokers: brokers, Topic: ours}, &topology.Key{Kind: topology.KeyJSON, Name: "id"})
		check(t, writeWithRetry(t, sink, recordsOf(strings.Join(lines, "\n"))))
		equal(t, "what kcat reads", kcat("", "-C", "-e", "-t", ours, "-f", "%p %k %s v\n"), read)
	})
}
