package kafka

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/tier"
	"weir/stream"
)

func TestSinkRoutesLinesToTopicsByField(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newCluster(t, 1, nil)
	check(t, f.CreateTopic("a_2Fb", 1, nil))
	s := newRoutingSink(t, f.topic())
	err := writeWithRetry(t, s, recordsOf(strings.ReplaceAll(`["t",1] ["a/b",2] ["none"] ["t",3] text ["a/b",4]`, " ", "\n")))
	failed, _ := errors.AsType[stream.FailedLines](err)
	if len(failed) != 2 || failed[1].Index != 4 || !strings.Contains(failed[0].Err.Error(), "none, and the topic does not exist") {
		t.Fatalf("%d lines fail: %v", len(failed), err)
	}
	got, c := make(map[string]string), f.newClient(kgo.ConsumeTopics("t", "a_2Fb"))
	for n := 0; n < 4; {
		fetches := c.PollFetches(testContext(t))
		check(t, fetches.Err())
		n += fetches.NumRecords()
		fetches.EachRecord(func(r *kgo.Record) { got[r.Topic] += string(r.Value) })
	}
	equal(t, "values", got["t"]+" "+got["a_2Fb"], `["t",1]["t",3] ["a/b",2]["a/b",4]`)
}

func TestTopicIsUsedAsSoonAsItExists(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newCluster(t, 1, nil)
	s := newRoutingSink(t, f.topic())
	assertFailsWith(t, writeWithRetry(t, s, recordsOf(`["late"]`)), 65, "the topic does not exist")
	check(t, f.CreateTopic("late", 1, map[string]string{"max.message.bytes": "300"}))
	check(t, writeWithRetry(t, s, recordsOf(`["late"]`)))
	large := fmt.Sprintf(`["late","%v"]`, rand.New(rand.NewPCG(1, 2)).Perm(500))
	assertFailsWith(t, writeWithRetry(t, s, recordsOf(large)), 65, "topic late: a record of")
}

func TestBrokerMayHearOfTopicLate(t *testing.T) {
	t.Parallel()
	f, denials := newFakeCluster(t, 1, nil), 0
	addr := f.ListenAddrs()[0]
	f.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		if denials++; denials < 2 {
			f.KeepControl()
		} else {
			f.DropControl()
		}
		resp := metadataAdvertising(req, addr)
		resp.Topics[0].ErrorCode = kerr.UnknownTopicOrPartition.Code
		return resp, nil, true
	})
	check(t, writeWithRetry(t, newRoutingSink(t, kafkaconfig.KafkaTopic{Brokers: []string{addr}}), recordsOf(`["t"]`)))
}

// newRoutingSink returns a sink that takes the topic of each line from its first element.
func newRoutingSink(t *testing.T, topic kafkaconfig.KafkaTopic) *Sink {
	topic.Topic = "{json:0}"
	s := must(Driver{}.OpenSink(&kafkaconfig.SinkSettings{KafkaTopic: topic}, connector.SinkEnv{})).(*Sink)
	t.Cleanup(func() { s.Close() })
	return s
}
