package kafka

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/connector"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/record/brokermsg"
	"weir/stream"
)

func TestMultiTopicTapReadsNamedAndMatchingTopics(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 2, nil)
	create := func(topic string) {
		check(t, f.CreateTopic(topic, 1, nil))
		check(t, f.newClient().ProduceSync(testContext(t), &kgo.Record{Topic: topic, Value: []byte(topic)}).FirstErr())
	}
	open := func(topics ...string) *multiTopicTap {
		cluster := kafkaconfig.KafkaTopic{Brokers: f.ListenAddrs()}
		return must(newMultiTopicTap(TapConfig{TapSettings: kafkaconfig.TapSettings{KafkaTopic: cluster, Topics: topics, Latest: true, UntilEnd: true}}))
	}
	for _, topic := range []string{"log.a", "logs", "__own"} {
		create(topic)
	}
	tap := open("t", "log.*")
	abilities := connector.TapCapabilitiesOf(tap)
	equal(t, "abilities", abilities.Growing != nil && abilities.Comparer != nil && abilities.Rereads != nil && abilities.Lags != nil && abilities.Conform != nil, true)
	equal(t, "partitions", must(tap.Partitions(testContext(t))), []string{"log.a/0", "t/0", "t/1"})
	create("log.b")
	equal(t, "later", must(tap.Partitions(testContext(t))), []string{"log.a/0", "log.b/0", "t/0", "t/1"})
	equal(t, "latest", readToEnd(t, tap, "log.a/0", nil).String(), "_")
	equal(t, "a later topic is read from its start", readToEnd(t, tap, "log.b/0", nil).String(), "_ log.b")

	tap = open("^.{5}$")
	tap.Conform([]string{"log.a/0", "log.x/0"})
	equal(t, "a regular expression", must(tap.Partitions(testContext(t))), []string{"log.a/0", "log.b/0"})
	equal(t, "a topic that came between two runs", readToEnd(t, tap, "log.b/0", nil).String(), "_ log.b")
	equal(t, "a deleted topic", tap.Input("log.x/0"), stream.Input{})
	_, err := open("none-*").Partitions(testContext(t))
	assertFailsWith(t, err, 78, "topic none-*: no topic matches")
}

// Without stored positions, only the group's offsets show that the pipeline has run before.
func TestPartitionsAddedWhileStoppedAreReadFromTheirStart(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	create := func(topic string) {
		check(t, f.CreateTopic(topic, 1, nil))
		check(t, f.newClient().ProduceSync(testContext(t), &kgo.Record{Topic: topic, Value: []byte(topic)}).FirstErr())
	}
	run := func(pattern string) (read []string) {
		cluster := kafkaconfig.KafkaTopic{Brokers: f.ListenAddrs()}
		tap := must(newMultiTopicTap(TapConfig{TapSettings: kafkaconfig.TapSettings{KafkaTopic: cluster, Topics: []string{pattern}, Group: "g", Latest: true, UntilEnd: true}}))
		for _, partition := range must(tap.Partitions(testContext(t))) {
			read = append(read, partition+" "+readToEnd(t, tap, partition, nil).String())
		}
		return read
	}
	f.produceWords(0, "old")
	create("t2")
	create("other")
	equal(t, "the first run", run("t*"), []string{"t/0 _", "t2/0 _"})

	create("t3")
	f.growTopic(2)
	f.produceWords(1, "added")
	equal(t, "the second run", run("t*"), []string{"t/0 _", "t/1 _ added", "t2/0 _", "t3/0 _ t3"})
	equal(t, "the first run of another tap with this group", run("o*"), []string{"other/0 _"})

	check(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g"}}).ClearState(testContext(t), func(string) {}))
	equal(t, "after --from-start", run("^t$"), []string{"t/0 _", "t/1 _"})
}

func TestTapStartsAtConfiguredTime(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	c := f.newClient()
	start := time.Now().UnixMilli()
	for i := range int64(3) {
		check(t, c.ProduceSync(testContext(t), &kgo.Record{Value: fmt.Append(nil, i), Timestamp: time.UnixMilli(start + 10*i)}).FirstErr())
	}
	for since, want := range map[int64]string{-1: "_ 0 1 2", 10: "_ 1 2", 11: "_ 2", 21: "_"} {
		tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Since: start + since, UntilEnd: true}})
		equal(t, fmt.Sprint("since ", since), readToEnd(t, tap, "t/0", nil).String(), want)
	}
}

func TestMetaIsTheSameInBlocksAndLines(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	c := f.newClient(kgo.ManualFlushing())
	timestamp := time.Now().UTC().Truncate(time.Second)
	var want []string
	for i := range 300 {
		key := fmt.Sprint("k", i)
		if i == 100 {
			key = strings.Repeat("k", brokermsg.MaxMessagesHeaderBytes)
		}
		c.Produce(testContext(t), &kgo.Record{Key: []byte(key), Value: []byte("a\nb")[:1+i%2*2], Timestamp: timestamp, Headers: []kgo.RecordHeader{{Key: "h"}}}, nil)
		for range 1 + i%2 {
			want = append(want, fmt.Sprintf(`{"topic":"t","partition":0,"offset":%d,"time":"%s.000Z","key":"%s","headers":{"h":""}}`,
				i, timestamp.Format("2006-01-02T15:04:05"), key))
		}
	}
	check(t, c.Flush(testContext(t)))
	for _, blocks := range []bool{false, true} {
		tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}, Blocks: blocks, Meta: true})
		all := readToEnd(t, tap, "t/0", nil)
		var got []string
		for _, out := range all.records {
			var m brokermsg.LineIndex
			lines := int(stream.Lines(out.Body))
			m.Parse(out.Header[brokermsg.HeaderMessages], lines)
			for i := range lines {
				got = append(got, string(m.AppendMeta(nil, i, out.Key, out.Header)))
			}
		}
		equal(t, "$meta", got, want)
		equal(t, "few records", len(all.records) < 10, blocks)
		equal(t, "a second reader", readToEnd(t, tap, "t/0", all.positions[2]).bodies, all.bodies[3:])
	}
}
