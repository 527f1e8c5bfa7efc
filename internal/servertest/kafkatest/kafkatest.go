// Package kafkatest gives tests a client for the Kafka brokers of package servertest.
package kafkatest

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"weir/internal/servertest"
)

// createTimeout limits CreateTopic. It is generous, because the broker may still be starting on a busy machine.
const createTimeout = 30 * time.Second

// Client returns a separate client for the test's own use. It is closed when the test ends.
func Client(t servertest.T, brokers []string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	versions := kversion.Stable()
	// Limit the protocol versions of two requests. The mock cluster of librdkafka 2.0 sends a malformed response when it
	// rejects a newer ApiVersions request, and when a newer ListOffsets request names several partitions.
	versions.SetMaxKeyVersion(kmsg.ApiVersions.Int16(), 2)
	versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), 3)
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(brokers...), kgo.MaxVersions(versions)}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// NewTopic creates a topic with a random name, and returns that name. The options apply to the client that creates
// the topic.
func NewTopic(t servertest.T, brokers []string, options ...kgo.Opt) string {
	t.Helper()
	name := "weir-test-" + rand.Text()[:10]
	CreateTopic(t, brokers, name, options...)
	return name
}

// CreateTopic creates a topic with the given name and servertest.KafkaPartitions partitions.
func CreateTopic(t servertest.T, brokers []string, name string, options ...kgo.Opt) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), createTimeout)
	defer cancel()
	c := Client(t, brokers, options...)
	versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: servertest.KafkaPartitions, ReplicationFactor: -1}}
	// Send CreateTopics only if the broker lists it among its APIs. The mock cluster does not, and creates a topic on first
	// use instead.
	for _, key := range versions.ApiKeys {
		if key.ApiKey != create.Key() {
			continue
		}
		res, err := create.RequestWith(ctx, c)
		if err == nil {
			err = kerr.ErrorForCode(res.Topics[0].ErrorCode)
		}
		if err != nil {
			t.Fatal("create topic: ", err)
		}
	}
}
