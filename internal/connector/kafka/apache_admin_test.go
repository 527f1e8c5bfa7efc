package kafka

import (
	"maps"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/servertest/kafkatest"
)

// apacheAdmin implements brokerAdmin for Apache Kafka. The broker applies changes asynchronously, so the methods wait for them.
type apacheAdmin struct {
	t      testing.TB
	addr   string
	client *kgo.Client
}

// newApacheCluster deletes the topics of the previous test, and with them the offsets of all groups. Tests must therefore
// use the broker one at a time.
func newApacheCluster(t testing.TB, addr string, partitions int32, configs map[string]string) *testCluster {
	a := apacheAdmin{t, addr, kafkatest.Client(t, []string{addr})}
	for _, topic := range must(kmsg.NewPtrMetadataRequest().RequestWith(testContext(t), a.client)).Topics {
		if !topic.IsInternal {
			check(t, a.DeleteTopic(*topic.Topic))
		}
	}
	f := &testCluster{brokerAdmin: a, t: t}
	eventually(t, "the group g has no offsets", func() bool {
		topics, err := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g"}}).committedTopics(t.Context())
		return err == nil && len(topics) == 0
	})
	check(t, a.CreateTopic("t", partitions, configs))
	return f
}

func (a apacheAdmin) ListenAddrs() []string { return []string{a.addr} }

func (a apacheAdmin) CreateTopic(name string, partitions int32, configs map[string]string) error {
	if strings.Contains(configs["cleanup.policy"], "compact") {
		// Kafka never compacts the last segment. A tiny index gives each batch its own, and the lag lasts until Compact.
		configs = maps.Clone(configs)
		configs["segment.index.bytes"], configs["min.compaction.lag.ms"] = "12", "3600000"
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: partitions, ReplicationFactor: 1}}
	for name, value := range configs {
		req.Topics[0].Configs = append(req.Topics[0].Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	if err := kerr.ErrorForCode(must(req.RequestWith(testContext(a.t), a.client)).Topics[0].ErrorCode); err != nil {
		return err
	}
	awaitPartitions(a.t, a.client, name, partitions)
	for partition := range partitions {
		eventually(a.t, "the broker leads the partition", func() bool {
			_, err := listOffsets(a.t.Context(), a.client, name, offsetEnd, partition)
			return err == nil
		})
	}
	return nil
}

func (a apacheAdmin) DeleteTopic(name string) error {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}
	if err := kerr.ErrorForCode(must(req.RequestWith(testContext(a.t), a.client)).Topics[0].ErrorCode); err != nil {
		return err
	}
	awaitPartitions(a.t, a.client, name, 0)
	return nil
}

func (a apacheAdmin) DeleteRecords(topic string, partition int32, before int64) error {
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{
		Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: partition, Offset: before}},
	}}
	return kerr.ErrorForCode(must(req.RequestWith(testContext(a.t), a.client)).Topics[0].Partitions[0].ErrorCode)
}

// Compact lets the log cleaner compact the topic "t", and waits until each key occurs once in its partition 0.
func (a apacheAdmin) Compact() {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "min.compaction.lag.ms", Value: new("0")}},
	}}
	check(a.t, kerr.ErrorForCode(must(req.RequestWith(testContext(a.t), a.client)).Resources[0].ErrorCode))
	tap := (&testCluster{brokerAdmin: a}).newTap(TapConfig{TapSettings: untilEnd})
	eventually(a.t, "the topic is compacted", func() bool {
		records, keys := readToEnd(a.t, tap, "t/0", nil).records, make(map[string]bool)
		for _, r := range records {
			keys[string(r.Key)] = true
		}
		return len(keys) == len(records)
	})
}

// setACL allows or denies an operation to the user "limited".
func (a apacheAdmin) setACL(permission kmsg.ACLPermissionType, op kmsg.ACLOperation, kind kmsg.ACLResourceType, name string) {
	create := kmsg.NewPtrCreateACLsRequest()
	create.Creations = []kmsg.CreateACLsRequestCreation{{
		ResourceType: kind, ResourceName: name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal: "User:limited", Host: "*", Operation: op, PermissionType: permission,
	}}
	check(a.t, kerr.ErrorForCode(must(create.RequestWith(testContext(a.t), a.client)).Results[0].ErrorCode))
	describe := &kmsg.DescribeACLsRequest{
		ResourceType: kind, ResourceName: &name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Operation: op, PermissionType: permission,
	}
	eventually(a.t, "the broker has the ACL", func() bool { return len(must(describe.RequestWith(a.t.Context(), a.client)).Resources) > 0 })
}
