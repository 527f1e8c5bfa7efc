package kafka

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/tier"
	"weir/stream"
	"weir/topology"
)

func newSink(t *testing.T, topic kafkaconfig.KafkaTopic, key *topology.Key) *Sink {
	s := must(NewSink(kafkaconfig.SinkSettings{KafkaTopic: topic, Key: key}, nil))
	t.Cleanup(func() { s.Close() })
	return s
}

func recordsOf(bodies ...string) (rs []stream.Record) {
	for i, body := range bodies {
		rs = append(rs, stream.Record{ID: stream.ID{Source: 1, Seq: uint64(i)}, Out: stream.Out{Body: []byte(body)}})
	}
	return rs
}

// writeWithRetry calls Write as the stream engine does: it repeats the call after a retryable error.
func writeWithRetry(t *testing.T, s *Sink, rs []stream.Record) error {
	for ctx := testContext(t); ; {
		err := s.Write(ctx, rs, stream.Seen{})
		if _, again := stream.RetryAfter(err); !again {
			return err
		}
	}
}

// A sink writes exactly the bytes that a tap has read.
func TestTapToSinkCopyIsExact(t *testing.T) {
	t.Parallel()
	from := newCluster(t, 1, nil)
	check(t, from.CreateTopic("copy", 1, nil))
	want := []*kgo.Record{
		{Key: []byte("tombstone")},
		{Key: []byte{}, Value: []byte{}},
		{Value: []byte("two\nlines")},
		{Value: []byte("ended\n")},
		{Key: []byte{0, 255}, Value: []byte("\x00\n\xff\n\n"), Headers: []kgo.RecordHeader{{Key: "a", Value: []byte{255}}, {Key: "b", Value: []byte{}}}},
	}
	check(t, from.newClient().ProduceSync(testContext(t), want...).FirstErr())
	read := readToEnd(t, from.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}}), "t/0", nil)
	equal(t, "bodies", read.bodies[3:5], []string{"two\nlines", "ended"})
	files := readToEnd(t, from.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}, Files: true}), "t/0", nil)
	equal(t, "a file", fmt.Sprint(files.bodies[4], files.records[3].IsFile()), "ended\ntrue")
	var rs []stream.Record
	for i, out := range append(read.records, files.records...) {
		rs = append(rs, stream.Record{ID: stream.ID{Seq: uint64(i)}, Out: out})
	}
	check(t, writeWithRetry(t, newSink(t, kafkaconfig.KafkaTopic{Brokers: from.ListenAddrs(), Topic: "copy"}, nil), rs))
	c := from.newClient(kgo.ConsumeTopics("copy"))
	for i, ctx := 0, testContext(t); i < len(rs); i++ {
		got, w := c.PollRecords(ctx, 1).Records()[0], want[i%len(want)]
		id := kgo.RecordHeader{Key: HeaderID, Value: fmt.Appendf(nil, "%048x%032x", i, 0)}
		equal(t, "record", fmt.Sprintf("%#v %#v %q", got.Key, got.Value, got.Headers), fmt.Sprintf("%#v %#v %q", w.Key, w.Value, append(w.Headers, id)))
	}
}

func TestRejectedLinesFailAndOthersAreWrittenOnce(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, map[string]string{"max.message.bytes": "2000"})
	noise := make([]byte, 3000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	large := fmt.Sprintf("%x", noise)
	s, rs := newSink(t, f.topic(), nil), recordsOf("a", "b\n"+large+"\nc", large, "d")
	equal(t, "all", stream.IsPoison(writeWithRetry(t, s, rs)), true)
	equal(t, "first half", stream.IsPoison(writeWithRetry(t, s, rs[:2])), true)
	check(t, writeWithRetry(t, s, rs[:1]))
	lines, _ := errors.AsType[stream.FailedLines](writeWithRetry(t, s, rs[1:2]))
	equal(t, "the line", fmt.Sprint(len(lines), lines[0].Index, string(lines[0].Body) == large), "1 1 true")
	assertFailsWith(t, writeWithRetry(t, s, rs[2:3]), 65, "a record of 6000 bytes is above the broker's limit")
	check(t, writeWithRetry(t, s, rs[3:]))
	got := readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}}), "t/0", nil)
	equal(t, "the topic", got.String(), "_ a b c d")
	equal(t, "the ID of a line", got.records[2].Header[HeaderID][80:], "-3")

	var many []string // Each line is small enough, but a batch of all of them is too large.
	for i := range 100 {
		many = append(many, large[i*50:][:50])
	}
	check(t, writeWithRetry(t, s, recordsOf(many...)))
	equal(t, "small records", readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}}), "t/0", got.lastPosition()).bodies, many)
}

func TestSinkKeepsOrderAcrossRetries(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newFakeCluster(t, 1, nil)
	var requests atomic.Int32
	f.ControlKey(int16(kmsg.Produce), func(req kmsg.Request) (kmsg.Response, error, bool) {
		f.KeepControl()
		produceReq := req.(*kmsg.ProduceRequest)
		equal(t, "acks", produceReq.Acks, -1)
		code := map[int32]*kerr.Error{2: kerr.NotEnoughReplicas, 4: kerr.UnknownServerError}[requests.Add(1)]
		switch {
		case requests.Load() == 3:
			return nil, errors.New("down"), true
		case code == nil:
			return nil, nil, false
		}
		resp := produceReq.ResponseKind().(*kmsg.ProduceResponse)
		resp.Topics = []kmsg.ProduceResponseTopic{{
			Topic: "t", TopicID: produceReq.Topics[0].TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: code.Code}},
		}}
		return resp, nil, true
	})
	var lines []string
	for i := range 3000 { // enough for several rounds
		lines = append(lines, fmt.Sprintf("k %01000d", i))
	}
	check(t, writeWithRetry(t, newSink(t, f.topic(), &topology.Key{Kind: topology.KeyField, Field: 1}), recordsOf(strings.Join(lines, "\n"))))
	got := readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}}), "t/0", nil)
	equal(t, "lines", got.bodies[1:], lines)
	equal(t, "key", string(got.records[0].Key), "k")
}

// A stalled Write reports the reason, and its records are written exactly once when the broker resumes.
func TestStalledWriteIsReportedAndNotDuplicated(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	f := newFakeCluster(t, 1, nil)
	unblock := make(chan struct{})
	f.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		f.DropControl()
		f.SleepControl(func() { <-unblock })
		return nil, nil, false
	})
	s, rs := newSink(t, f.topic(), nil), recordsOf("a", "b")
	assertFailsWith(t, s.Write(testContext(t), rs, stream.Seen{}), 75, "topic t: ")
	close(unblock)
	check(t, writeWithRetry(t, s, rs))
	equal(t, "the topic", readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}}), "t/0", nil).String(), "_ a b")
}

func TestSinkWritesToRecreatedTopic(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	f := newCluster(t, 1, nil)
	s := newSink(t, f.topic(), nil)
	check(t, writeWithRetry(t, s, recordsOf("a")))
	check(t, errors.Join(f.DeleteTopic("t"), f.CreateTopic("t", 1, nil)))
	check(t, writeWithRetry(t, s, recordsOf("b", "c")))
	equal(t, "the topic", readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}}), "t/0", nil).String(), "_ b c")
}

func TestMissingTopicIsNotCreated(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newCluster(t, 1, nil, kfake.AllowAutoTopicCreation())
	topic := kafkaconfig.KafkaTopic{Brokers: f.ListenAddrs(), Topic: "typo"}
	assertTapAndSinkRejected(t, topic, "topic typo: the topic does not exist")
	equal(t, "its partitions", must(fetchMetadata(testContext(t), f.newClient(), "")).partitionCounts["typo"], 0)
}

// assertTapAndSinkRejected checks that a tap and a sink both stop with a configuration error that contains substring.
func assertTapAndSinkRejected(t *testing.T, topic kafkaconfig.KafkaTopic, substring string) {
	listed := make(chan error)
	go func() {
		_, err := must(NewTap(TapConfig{TapSettings: kafkaconfig.TapSettings{KafkaTopic: topic}})).Partitions(testContext(t))
		listed <- err
	}()
	assertFailsWith(t, writeWithRetry(t, newSink(t, topic, nil), recordsOf("a")), 78, substring)
	assertFailsWith(t, <-listed, 78, substring)
}
