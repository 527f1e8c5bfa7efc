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

	"weir/internal/tier"
	"weir/stream"
	"weir/topology"
)

func newSink(t *testing.T, topic KafkaTopic, key *topology.Key) *Sink {
	s := must(NewSink(SinkSettings{topic, key}, nil))
	t.Cleanup(func() { s.Close() })
	return s
}

func recordsOf(bodies ...string) (rs []stream.Record) {
	for i, body := range bodies {
		rs = append(rs, stream.Record{ID: stream.ID{Source: 1, Seq: uint64(i)}, Out: stream.Out{Body: []byte(body)}})
	}
	return rs
}

// write calls Write as the engine does: again after a Retry.
func write(t *testing.T, s *Sink, rs []stream.Record) error {
	for ctx := patient(t); ; {
		err := s.Write(ctx, rs, stream.Seen{})
		if _, again := stream.RetryAfter(err); !again {
			return err
		}
	}
}

// What a tap reads, a sink writes to the byte.
func TestValuesSurviveACopy(t *testing.T) {
	t.Parallel()
	from, to := newFake(t, 1, nil), newFake(t, 1, nil)
	want := []*kgo.Record{
		{Key: []byte("tombstone")},
		{Key: []byte{}, Value: []byte{}},
		{Value: []byte("two\nlines")},
		{Value: []byte("ended\n")},
		{Key: []byte{0, 255}, Value: []byte("\x00\n\xff\n\n"), Headers: []kgo.RecordHeader{{Key: "a", Value: []byte{255}}, {Key: "b", Value: []byte{}}}},
	}
	check(t, from.client().ProduceSync(patient(t), want...).FirstErr())
	read := pass(t, from.tap(TapConfig{TapSettings: TapSettings{UntilEnd: true}}), "t/0", nil)
	equal(t, "bodies", read.numbers[3:5], []string{"two\nlines", "ended"})
	files := pass(t, from.tap(TapConfig{TapSettings: TapSettings{UntilEnd: true}, Files: true}), "t/0", nil)
	equal(t, "a file", fmt.Sprint(files.numbers[4], files.records[3].IsFile()), "ended\ntrue")
	var rs []stream.Record
	for i, out := range append(read.records, files.records...) {
		rs = append(rs, stream.Record{ID: stream.ID{Seq: uint64(i)}, Out: out})
	}
	check(t, write(t, newSink(t, to.topic(), nil), rs))
	c := to.client(kgo.ConsumeTopics("t"))
	for i, ctx := 0, patient(t); i < len(rs); i++ {
		got, w := c.PollRecords(ctx, 1).Records()[0], want[i%len(want)]
		id := kgo.RecordHeader{Key: HeaderID, Value: fmt.Appendf(nil, "%048x%032x", i, 0)}
		equal(t, "record", fmt.Sprintf("%#v %#v %q", got.Key, got.Value, got.Headers), fmt.Sprintf("%#v %#v %q", w.Key, w.Value, append(w.Headers, id)))
	}
}

func TestRefusedLinesAreDeadAndOthersWrittenOnce(t *testing.T) {
	t.Parallel()
	f := newFake(t, 1, map[string]string{"max.message.bytes": "2000"})
	noise := make([]byte, 3000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	large := fmt.Sprintf("%x", noise)
	s, rs := newSink(t, f.topic(), nil), recordsOf("a", "b\n"+large+"\nc", large, "d")
	equal(t, "all", stream.IsPoison(write(t, s, rs)), true)
	equal(t, "first half", stream.IsPoison(write(t, s, rs[:2])), true)
	check(t, write(t, s, rs[:1]))
	lines, _ := errors.AsType[stream.FailedLines](write(t, s, rs[1:2]))
	equal(t, "the line", fmt.Sprint(len(lines), lines[0].Index, string(lines[0].Body) == large), "1 1 true")
	failsWith(t, write(t, s, rs[2:3]), 65, "a record of 6000 bytes is above the broker's limit")
	check(t, write(t, s, rs[3:]))
	got := pass(t, f.tap(TapConfig{TapSettings: TapSettings{UntilEnd: true}}), "t/0", nil)
	equal(t, "the topic", got.String(), "_ a b c d")
	equal(t, "the ID of a line", got.records[2].Header[HeaderID][80:], "-3")

	var many []string // only their batch is too large
	for i := range 100 {
		many = append(many, large[i*50:][:50])
	}
	check(t, write(t, s, recordsOf(many...)))
	equal(t, "small records", pass(t, f.tap(TapConfig{TapSettings: TapSettings{UntilEnd: true}}), "t/0", got.last()).numbers, many)
}

func TestOrderThroughRetries(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newFake(t, 1, nil)
	var requests atomic.Int32
	f.ControlKey(int16(kmsg.Produce), func(req kmsg.Request) (kmsg.Response, error, bool) {
		f.KeepControl()
		asked := req.(*kmsg.ProduceRequest)
		equal(t, "acks", asked.Acks, -1)
		code := map[int32]*kerr.Error{2: kerr.NotEnoughReplicas, 4: kerr.UnknownServerError}[requests.Add(1)]
		switch {
		case requests.Load() == 3:
			return nil, errors.New("down"), true
		case code == nil:
			return nil, nil, false
		}
		answer := asked.ResponseKind().(*kmsg.ProduceResponse)
		answer.Topics = []kmsg.ProduceResponseTopic{{
			Topic: "t", TopicID: asked.Topics[0].TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: code.Code}},
		}}
		return answer, nil, true
	})
	var lines []string
	for i := range 3000 { // several rounds
		lines = append(lines, fmt.Sprintf("k %01000d", i))
	}
	check(t, write(t, newSink(t, f.topic(), &topology.Key{Kind: topology.KeyField, Field: 1}), recordsOf(strings.Join(lines, "\n"))))
	got := pass(t, f.tap(TapConfig{TapSettings: TapSettings{UntilEnd: true}}), "t/0", nil)
	equal(t, "lines", got.numbers[1:], lines)
	equal(t, "key", string(got.records[0].Key), "k")
}

// A Write that waits says why, and its records are written once when the broker goes on.
func TestStalledWrite(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	f := newFake(t, 1, nil)
	thaw := make(chan struct{})
	f.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		f.DropControl()
		f.SleepControl(func() { <-thaw })
		return nil, nil, false
	})
	s, rs := newSink(t, f.topic(), nil), recordsOf("a", "b")
	failsWith(t, s.Write(patient(t), rs, stream.Seen{}), 75, "topic t: ")
	close(thaw)
	check(t, write(t, s, rs))
	equal(t, "the topic", pass(t, f.tap(TapConfig{TapSettings: TapSettings{UntilEnd: true}}), "t/0", nil).String(), "_ a b")
}

func TestSinkAfterTopicCreatedAgain(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	f := newFake(t, 1, nil)
	s := newSink(t, f.topic(), nil)
	check(t, write(t, s, recordsOf("a")))
	check(t, errors.Join(f.DeleteTopic("t"), f.CreateTopic("t", 1, nil)))
	check(t, write(t, s, recordsOf("b", "c")))
	equal(t, "the topic", pass(t, f.tap(TapConfig{TapSettings: TapSettings{UntilEnd: true}}), "t/0", nil).String(), "_ b c")
}

func TestMissingTopicIsNotCreated(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := newFake(t, 1, nil, kfake.AllowAutoTopicCreation())
	topic := KafkaTopic{Brokers: f.ListenAddrs(), Topic: "typo"}
	refused(t, topic, "topic typo: the topic does not exist")
	equal(t, "the topic is there", f.TopicInfo("typo") != nil, false)
}

// refused checks that both a tap and a sink stop with one sentence.
func refused(t *testing.T, topic KafkaTopic, words string) {
	listed := make(chan error)
	go func() {
		_, err := must(NewTap(TapConfig{TapSettings: TapSettings{KafkaTopic: topic}})).Partitions(patient(t))
		listed <- err
	}()
	failsWith(t, write(t, newSink(t, topic, nil), recordsOf("a")), 78, words)
	failsWith(t, <-listed, 78, words)
}
