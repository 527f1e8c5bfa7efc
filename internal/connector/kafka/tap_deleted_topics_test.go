package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"weir/internal/connector"
	"weir/internal/connector/kafka/kafkaconfig"
)

func TestTapDetectsDeletedTopics(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 2, nil)
	check(t, f.CreateTopic("day-1", 1, nil))
	one := f.newTap(TapConfig{})
	several := must(newMultiTopicTap(TapConfig{TapSettings: kafkaconfig.TapSettings{KafkaTopic: kafkaconfig.KafkaTopic{Brokers: f.ListenAddrs()}, Topics: []string{"t", "day-*"}}}))
	equal(t, "abilities", connector.TapCapabilitiesOf(one).Deleted != nil && connector.TapCapabilitiesOf(several).Deleted != nil, true)
	all := must(several.Partitions(testContext(t)))
	equal(t, "one topic", must(one.Partitions(testContext(t))), []string{"t/0", "t/1"})
	equal(t, "none is deleted", len(one.confirmDeleted(testContext(t), all, 0)), 0)

	check(t, f.DeleteTopic("t"))
	equal(t, "a named topic is deleted", must(several.Partitions(testContext(t))), []string{"day-1/0"})
	equal(t, "the only topic is deleted", len(must(one.Partitions(testContext(t)))), 0)
	equal(t, "status says so", one.Idle() != "" && several.Idle() != "" && one.Waits() == "", true)
	equal(t, "its partitions", one.confirmDeleted(testContext(t), all, 0), []string{"t/0", "t/1"})

	check(t, f.CreateTopic("t", 1, nil))
	equal(t, "it is created again", must(one.Partitions(testContext(t))), []string{"t/0"})
	equal(t, "with fewer partitions", one.confirmDeleted(testContext(t), all, 0), []string{"t/1"})
	equal(t, "status", one.Idle(), "")

	if fake, ok := f.brokerAdmin.(*kfake.Cluster); ok {
		fake.Close()
		equal(t, "the broker is away", len(one.confirmDeleted(testContext(t), all, 0)), 0)
	}
}
