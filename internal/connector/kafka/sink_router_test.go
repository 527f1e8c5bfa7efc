package kafka

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/connector"
	"weir/stream"
)

func TestSinkRoutesLinesToTopicsByField(t *testing.T) {
	t.Parallel()
	f := newFakeCluster(t, 1, nil)
	check(t, f.CreateTopic("a_2Fb", 1, nil))
	settings := SinkSettings{KafkaTopic: KafkaTopic{Brokers: f.ListenAddrs(), Topic: "{json:0}"}}
	s := must(openSink(&settings, connector.SinkEnv{})).(*Sink)
	defer s.Close()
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
