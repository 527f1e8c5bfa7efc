package kafka

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/badinput"
	"weir/stream"
)

var untilEnd = TapSettings{UntilEnd: true}

func TestDocumentsBecomeLines(t *testing.T) {
	t.Parallel()
	f := newFake(t, 1, nil)
	var values []*kgo.Record
	for _, value := range []string{"1", "{\"a\":[\n {}\n]}\n", "2\n3", "{\n{}", "[x] y\nz"} {
		values = append(values, kgo.StringRecord(value))
	}
	check(t, f.client().ProduceSync(patient(t), values...).FirstErr())
	for _, blocks := range []bool{false, true} {
		got := pass(t, f.tap(TapConfig{TapSettings: untilEnd, Blocks: blocks, Documents: true}), "t/0", nil)
		equal(t, "lines", strings.Join(got.numbers, "\n"), "_\n1\n{\"a\":[{}]}\n2\n3\n{\t{}\n[x] y\nz")
	}
}

func TestOutputsOfOneValue(t *testing.T) {
	for _, c := range []struct {
		value, output string
		messages      int
	}{{"[1,2]\n", "1\n2", 2}, {"[1,\n2]", "1\n2", 2}, {"[1,\n2]", "[2,\n3]", 1}, {"a\nb\n", "A\nB", 1}} {
		out := must((&reader{tap: &Tap{cfg: TapConfig{RecordMax: 99}}, header: make(map[string]string)}).convert(kgo.StringRecord(c.value)))
		out.Body = []byte(c.output)
		equal(t, fmt.Sprint(c), len(new(encoder).encode([]stream.Record{{Out: out}})), c.messages)
	}
}

func TestEndlessTapSetsOversizeAside(t *testing.T) {
	t.Parallel()
	f := newFake(t, 1, nil)
	f.put(0, "much-too-long b")
	for _, blocks := range []bool{false, true} {
		r := must(f.tap(TapConfig{Blocks: blocks, RecordMax: 8}).Open(t.Context(), "t/0", nil))
		defer r.Close()
		next(t, r, 1)
		var tally badinput.Counter
		_, _, err := r.Next(tally.NewContext(patient(t), slog.New(slog.DiscardHandler)))
		n, why := tally.Stats()
		equal(t, why, []any{err, n, strings.Contains(why, "offset 0"), next(t, r, 1)}, []any{stream.ErrGap, 1, true, "b"})
	}
}

func TestNewLeaderHasTruncated(t *testing.T) {
	t.Parallel()
	f := newFake(t, 1, nil)
	f.put(0, "a b")
	tap := f.tap(TapConfig{TapSettings: untilEnd})
	at, _ := parseMark(pass(t, tap, "t/0", nil).last())
	f.ShufflePartitionLeaders()
	f.put(0, "x y")
	equal(t, "with nothing lost", pass(t, tap, "t/0", at.append(nil)).String(), "x y")

	at.offset += 2 // The old leader had two more.
	equal(t, "unread", must(tap.Unread(patient(t), "t/0", at.append(nil))), true)
	r := must(tap.Open(t.Context(), "t/0", at.append(nil)))
	defer r.Close()
	end := next(t, r, -1)
	equal(t, "a reset", errors.Is(end.err, stream.ErrReset), true)
	equal(t, "the next generation", pass(t, tap.Beyond(end.last()), "t/0", nil).String(), "_ x y")
	f.log.has(t, "has truncated")

	tap.Conform(nil, true)
	equal(t, "a position for older nodes", len(pass(t, tap, "t/0", nil).last()), markBytes)
}

func TestCompactedTopicKeepsItsNumbers(t *testing.T) {
	t.Parallel()
	f := newFake(t, 1, map[string]string{"cleanup.policy": "compact"})
	f.put(0, "a=1 b=2 a=3 c=4")
	begun := pass(t, f.tap(TapConfig{TapSettings: untilEnd, Blocks: true}), "t/0", nil)
	tap := f.tap(TapConfig{TapSettings: untilEnd, Blocks: true, AnyRecords: true})
	must(tap.Partitions(patient(t)))
	equal(t, "a generation of blocks continues", pass(t, tap, "t/0", begun.positions[1]).String(), "2 3 4")
	before := pass(t, tap, "t/0", nil)
	f.Compact()
	equal(t, "after compaction", pass(t, tap, "t/0", before.positions[0]).String(), "_ 2 3 4")
}

func TestUnreachableBrokers(t *testing.T) {
	f := newFake(t, 1, nil)
	tap := f.tap(TapConfig{})
	f.Close()
	if _, err := tap.probe(patient(t)); err == nil || !strings.Contains(err.Error(), ": no broker can be reached at 127.0.0.1:") {
		t.Error(err)
	}
}

func TestDamagedBatchIsFetchedAgain(t *testing.T) {
	t.Parallel()
	for damaged, want := range map[int]string{2: "a", 3: ""} {
		f := newFake(t, 1, nil)
		f.put(0, "a b")
		f.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			f.KeepControl()
			asked := req.(*kmsg.FetchRequest).Topics[0]
			if damaged == 0 || asked.Partitions[0].FetchOffset != 0 {
				return nil, nil, false
			}
			damaged--
			batch := kmsg.RecordBatch{Length: batchHead - lengthEnd, Magic: 2, NumRecords: 1} // Its checksum is wrong.
			answer := req.ResponseKind().(*kmsg.FetchResponse)
			answer.Topics = []kmsg.FetchResponseTopic{{Topic: asked.Topic, TopicID: asked.TopicID,
				Partitions: []kmsg.FetchResponseTopicPartition{{RecordBatches: batch.AppendTo(nil)}}}}
			return answer, nil, true
		})
		r := must(f.tap(TapConfig{}).Open(t.Context(), "t/0", nil))
		defer r.Close()
		next(t, r, 1)
		var tally badinput.Counter
		out, _, _ := r.Next(tally.NewContext(patient(t), slog.New(slog.DiscardHandler)))
		n, _ := tally.Stats()
		equal(t, "the first value", string(out.Body), want)
		equal(t, "it is set aside", n == 1, want == "")
		equal(t, "the second value", next(t, r, 1).String(), "b")
	}
}
