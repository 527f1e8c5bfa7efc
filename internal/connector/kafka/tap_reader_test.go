package kafka

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector/badinput"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/record/document"
	"weir/stream"
)

var untilEnd = kafkaconfig.TapSettings{UntilEnd: true}

func TestDocumentsBecomeLines(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	var values []*kgo.Record
	for _, value := range []string{"1", "{\"a\":[\n {}\n]}\n", "2\n3", "{\n{}", "[x] y\nz"} {
		values = append(values, kgo.StringRecord(value))
	}
	check(t, f.newClient().ProduceSync(testContext(t), values...).FirstErr())
	for _, blocks := range []bool{false, true} {
		got := readToEnd(t, f.newTap(TapConfig{TapSettings: untilEnd, Blocks: blocks, Documents: true}), "t/0", nil)
		equal(t, "lines", strings.Join(got.bodies, "\n"), "_\n1\n{\"a\":[{}]}\n2\n3\n{\t{}\n[x] y\nz")
	}
}

func TestMessageCountForTransformedValue(t *testing.T) {
	for _, c := range []struct {
		value, output string
		messages      int
	}{{"[1,2]\n", "1\n2", 2}, {"[1,\n2]", "1\n2", 2}, {"[1,\n2]", "[2,\n3]", 1}, {"a\nb\n", "A\nB", 1}} {
		out := must((&partitionReader{tap: &Tap{cfg: TapConfig{RecordMax: 99}}, header: make(map[string]string)}).convertRecord(kgo.StringRecord(c.value)))
		out.Body = []byte(c.output)
		out.Header = document.Mark(out.Body, out.Header, "") // as the program's emitter does
		equal(t, fmt.Sprint(c), len(new(messageEncoder).encode([]stream.Record{{Out: out}})), c.messages)
	}
}

func TestMessageWithXMLTypeIsDocument(t *testing.T) {
	reader := partitionReader{tap: &Tap{cfg: TapConfig{RecordMax: 99}}, header: make(map[string]string)}
	for _, contentType := range []string{"text/xml", "text/plain"} {
		msg := kgo.Record{Value: []byte("<a>\n</a>\n"), Headers: []kgo.RecordHeader{{Key: "content-type", Value: []byte(contentType)}}}
		out := must(reader.convertRecord(&msg))
		equal(t, contentType, out.IsDocument(), contentType == "text/xml")
	}
}

func TestUnboundedTapSkipsOversizedValue(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	f.produceWords(0, "much-too-long b")
	for _, blocks := range []bool{false, true} {
		r := must(f.newTap(TapConfig{Blocks: blocks, RecordMax: 8}).Open(t.Context(), "t/0", nil))
		defer r.Close()
		readAndAck(t, r, 1)
		var tally badinput.Counter
		_, _, err := r.Next(tally.NewContext(testContext(t), slog.New(slog.DiscardHandler), nil))
		n, reason := tally.Stats()
		equal(t, reason, []any{err, n, strings.Contains(reason, "offset 0"), readAndAck(t, r, 1)}, []any{stream.ErrGap, 1, true, "b"})
	}
}

func TestTruncationByNewLeaderStartsNewGeneration(t *testing.T) {
	t.Parallel()
	f := newFakeCluster(t, 1, nil)
	f.produceWords(0, "a b")
	tap := f.newTap(TapConfig{TapSettings: untilEnd})
	pos, _ := parsePosition(readToEnd(t, tap, "t/0", nil).lastPosition())
	f.ShufflePartitionLeaders()
	f.produceWords(0, "x y")
	equal(t, "with nothing lost", readToEnd(t, tap, "t/0", pos.appendTo(nil)).String(), "x y")

	pos.offset += 2 // Pretend that the old leader had two more records.
	equal(t, "unread", must(tap.Unread(testContext(t), "t/0", pos.appendTo(nil))), true)
	r := must(tap.Open(t.Context(), "t/0", pos.appendTo(nil)))
	defer r.Close()
	end := readAndAck(t, r, -1)
	equal(t, "a reset", errors.Is(end.err, stream.ErrReset), true)
	equal(t, "the next generation", readToEnd(t, tap.SkipHistory(end.lastPosition()), "t/0", nil).String(), "_ x y")
	f.log.assertContains(t, "has truncated")

}

func TestCompactedTopicKeepsItsNumbers(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, map[string]string{"cleanup.policy": "compact"})
	f.produceWords(0, "a=1 b=2 a=3 c=4")
	begun := readToEnd(t, f.newTap(TapConfig{TapSettings: untilEnd, Blocks: true}), "t/0", nil)
	tap := f.newTap(TapConfig{TapSettings: untilEnd, Blocks: true, AnyRecords: true})
	must(tap.Partitions(testContext(t)))
	equal(t, "a generation of blocks continues", readToEnd(t, tap, "t/0", begun.positions[1]).String(), "2 3 4")
	before := readToEnd(t, tap, "t/0", nil)
	f.Compact()
	equal(t, "after compaction", readToEnd(t, tap, "t/0", before.positions[0]).String(), "_ 2 3 4")
}

func TestProbeReportsUnreachableBrokers(t *testing.T) {
	f := newFakeCluster(t, 1, nil)
	tap := f.newTap(TapConfig{})
	f.Close()
	if _, err := tap.checkTopic(testContext(t)); err == nil || !strings.Contains(err.Error(), ": no broker can be reached at 127.0.0.1:") {
		t.Error(err)
	}
}

func TestDamagedBatchIsFetchedAgain(t *testing.T) {
	t.Parallel()
	for damaged, want := range map[int]string{2: "a", 3: ""} {
		f := newFakeCluster(t, 1, nil)
		f.produceWords(0, "a b")
		f.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			f.KeepControl()
			requested := req.(*kmsg.FetchRequest).Topics[0]
			if damaged == 0 || requested.Partitions[0].FetchOffset != 0 {
				return nil, nil, false
			}
			damaged--
			batch := kmsg.RecordBatch{Length: batchHeaderBytes - batchLengthEnd, Magic: 2, NumRecords: 1} // has an invalid checksum
			resp := req.ResponseKind().(*kmsg.FetchResponse)
			resp.Topics = []kmsg.FetchResponseTopic{{Topic: requested.Topic, TopicID: requested.TopicID,
				Partitions: []kmsg.FetchResponseTopicPartition{{RecordBatches: batch.AppendTo(nil)}}}}
			return resp, nil, true
		})
		r := must(f.newTap(TapConfig{}).Open(t.Context(), "t/0", nil))
		defer r.Close()
		readAndAck(t, r, 1)
		var tally badinput.Counter
		out, _, _ := r.Next(tally.NewContext(testContext(t), slog.New(slog.DiscardHandler), nil))
		n, _ := tally.Stats()
		equal(t, "the first value", string(out.Body), want)
		equal(t, "it is set aside", n == 1, want == "")
		equal(t, "the second value", readAndAck(t, r, 1).String(), "b")
	}
}
