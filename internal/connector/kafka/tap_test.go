package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"weir/internal/connector"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/tier"
	"weir/stream"
)

func TestTapResumesFromPositionOrGroupOffset(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 2, nil)
	f.produceWords(1, "a b c")
	tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g", UntilEnd: true}})
	equal(t, "partitions", must(tap.Partitions(testContext(t))), []string{"t/0", "t/1"})
	equal(t, "lag", must(tap.Lag(testContext(t), "t/1", nil)), stream.Lag{Unit: stream.LagOffsets, Behind: 3, Total: 3})
	equal(t, "an empty partition", readToEnd(t, tap, "t/0", nil).String(), "_")

	r := must(tap.Open(t.Context(), "t/1", nil))
	first := readAndAck(t, r, 2)
	_, _, err := r.Next(testContext(t)) // Reads b without acking it.
	check(t, errors.Join(err, r.Close()))
	equal(t, "committed at Close", f.groupOffset(1), 1)
	equal(t, "lag", must(tap.Lag(testContext(t), "t/1", first.lastPosition())).Behind, 2)
	equal(t, "a run without a position", readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g", UntilEnd: true, Latest: true}}), "t/1", nil).String(), "_ b c")
	equal(t, "committed", f.groupOffset(1), 3)

	rest := readToEnd(t, tap, "t/1", first.lastPosition())
	equal(t, "a position goes before the group", rest.String(), "b c")
	equal(t, "unread", must(tap.Unread(testContext(t), "t/1", rest.lastPosition())), false)
	f.produceWords(1, "d")
	equal(t, "unread", must(tap.Unread(testContext(t), "t/1", rest.lastPosition())), true)
	equal(t, "a second pass", readToEnd(t, tap.SkipHistory(rest.lastPosition()), "t/1", nil).String(), "_ d")
}

func TestFromLatestKeepsItsOffsetAcrossRestarts(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	f.produceWords(0, "old")
	pin := readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Latest: true, UntilEnd: true}}), "t/0", nil)
	equal(t, "first run", pin.String(), "_")

	f.produceWords(0, "new")
	f.growTopic(2)
	f.produceWords(1, "added")

	tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Latest: true, UntilEnd: true}})
	equal(t, "partitions", len(must(tap.Partitions(testContext(t)))), 2)
	r := must(tap.Again(t.Context(), "t/0", pin.lastPosition()))
	defer r.Close()
	equal(t, "after a restart", readAndAck(t, r, -1).String(), "_ new")
	tap.Beside(pin.lastPosition())
	equal(t, "a partition that came meanwhile", readToEnd(t, tap, "t/1", nil).String(), "_ added")
}

func TestTapReadsOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil)
	c, ctx := f.newClient(kgo.TransactionalID("x")), testContext(t)
	for _, word := range []string{"no", "yes", "no", "no", "again", "open"} {
		check(t, c.BeginTransaction())
		check(t, c.ProduceSync(ctx, kgo.StringRecord(word)).FirstErr())
		if word != "open" {
			check(t, c.EndTransaction(ctx, word != "no"))
		}
	}
	f.produceWords(0, "later")
	tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g", UntilEnd: true}})
	all := readToEnd(t, tap, "t/0", nil)
	equal(t, "numbers", all.String(), "_ _ _ yes _ _ _ _ _ again _")
	equal(t, "committed, with the last marker", f.groupOffset(0), 10)
	for i, at := range all.positions {
		equal(t, "from a position", readToEnd(t, tap, "t/0", at).bodies, all.bodies[i+1:])
	}
}

func TestSequenceNumbersSurviveCompactionAndRetention(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, map[string]string{"cleanup.policy": "compact,delete"})
	f.produceWords(0, "a=1 b=2 a=3 b=4 c=5")
	tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}})
	before := readToEnd(t, tap, "t/0", nil)
	equal(t, "at first", before.String(), "_ 1 2 3 4 5")
	f.produceWords(0, "d=6")
	f.Compact()
	equal(t, "after compaction", readToEnd(t, tap, "t/0", before.positions[0]).String(), "_ _ 3 4 5 6")
	check(t, f.DeleteRecords("t", 0, 4))
	equal(t, "after retention", readToEnd(t, tap, "t/0", before.positions[1]).String(), "_ _ _ 5 6")
	f.log.assertContains(t, `"retention has removed records before they were read" topic=t partition=0 offsets=3 from=1 goes_on_at=4`)
}

func TestBlocksAreReproducibleUntilCompaction(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, map[string]string{"cleanup.policy": "compact"})
	c := f.newClient(kgo.ManualFlushing())
	f.produceWords(0, "x=0")
	for _, batch := range []string{"abcdef", "ah"} {
		for _, key := range batch {
			c.Produce(testContext(t), kgo.KeyStringRecord(string(key), string(key)), nil)
		}
		eventually(t, "the client knows the partition", func() bool {
			c.ForceMetadataRefresh()
			leader, _, _ := c.PartitionLeader("t", 0)
			return leader >= 0
		})
		check(t, c.Flush(testContext(t)))
	}
	f.produceWords(0, "z=z")
	tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}, Blocks: true, RecordMax: 8})
	all := readToEnd(t, tap, "t/0", nil)
	equal(t, "lines", fmt.Sprint(strings.Fields(all.String())), "[_ 0 a b c d e f a h z]")
	equal(t, "several lines in a record", len(all.records) < 10, true)
	for i, at := range all.positions {
		equal(t, "from a position", fmt.Sprintf("%q", readToEnd(t, tap, "t/0", at).bodies), fmt.Sprintf("%q", all.bodies[i+1:]))
	}
	_, err := f.newTap(TapConfig{}).Open(t.Context(), "t/0", all.lastPosition())
	equal(t, "another cut resets", errors.Is(err, stream.ErrReset), true)

	f.Compact()
	r := must(tap.Open(t.Context(), "t/0", all.positions[1]))
	defer r.Close()
	end := readAndAck(t, r, -1)
	equal(t, "after compaction", fmt.Sprint(end, errors.Is(end.err, stream.ErrReset)), "_ true")
	equal(t, "the next generation", fmt.Sprint(strings.Fields(readToEnd(t, tap.SkipHistory(end.lastPosition()), "t/0", nil).String())), "[_ b c d e f a h z]")
}

func TestLongGapEndsTheGeneration(t *testing.T) {
	t.Parallel()
	f := newFakeCluster(t, 1, nil)
	const far = 1 << 40
	f.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
		fetchReq := req.(*kmsg.FetchRequest)
		resp := fetchReq.ResponseKind().(*kmsg.FetchResponse)
		empty := (&kmsg.RecordBatch{FirstOffset: far - 1, Length: batchHeaderBytes - batchLengthEnd, Magic: 2}).AppendTo(nil)
		binary.BigEndian.PutUint32(empty[17:], crc32.Checksum(empty[21:], crc32.MakeTable(crc32.Castagnoli)))
		resp.Topics = []kmsg.FetchResponseTopic{{
			Topic: "t", TopicID: fetchReq.Topics[0].TopicID, Partitions: []kmsg.FetchResponseTopicPartition{{RecordBatches: empty}},
		}}
		return resp, nil, true
	})
	tap := f.newTap(TapConfig{})
	r := must(tap.Open(t.Context(), "t/0", nil))
	defer r.Close()
	readAndAck(t, r, 1)
	_, last, _ := r.Next(testContext(t))
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, _, err := r.Next(ended)
	equal(t, "before all is acked", err, context.Canceled)
	connector.ReaderCapabilitiesOf(r).Browse()
	equal(t, "in a dry run", readAndAck(t, r, 1).err, generationResetError(far))
	r.(stream.AckedReader).Acked(last)
	equal(t, "after that", readAndAck(t, r, 1).err, generationResetError(far))
	_, err = tap.Open(t.Context(), "t/0", last)
	equal(t, "a restart at that position resets", errors.Is(err, stream.ErrReset), true)
}

func TestRecreatedTopicIsReadFromItsStart(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		versions   *kversion.Versions
		words, log string
	}{
		"with IDs":    {kversion.Stable(), "x y z", "deleted and created again"},
		"without IDs": {kversion.V2_4_0(), "x", "truncated or created again"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if *apacheBroker != "" && name == "without IDs" {
				t.Skip("needs an old broker")
			}
			f := newCluster(t, 2, nil, kfake.MaxVersions(tt.versions))
			tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Latest: true}})
			r := must(tap.Open(t.Context(), "t/0", nil))
			defer r.Close()
			readAndAck(t, r, 1)
			f.produceWords(0, "a b")
			old := readAndAck(t, r, 2)
			check(t, errors.Join(f.DeleteTopic("t"), f.CreateTopic("t", 1, nil)))
			f.produceWords(0, tt.words)

			once := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Latest: true, UntilEnd: true}})
			restarted := must(once.Open(t.Context(), "t/0", old.lastPosition()))
			defer restarted.Close()
			for _, r := range []stream.Reader{r, restarted} {
				end := readAndAck(t, r, -1)
				equal(t, "the end of the generation", fmt.Sprint(end, errors.Is(end.err, stream.ErrReset)), "_ true")
				equal(t, "the next one", readToEnd(t, once.SkipHistory(end.lastPosition()), "t/0", nil).String(), "_ "+tt.words)
			}
			equal(t, "a partition that is gone", readToEnd(t, once, "t/1", old.lastPosition()).String(), "")
			f.log.assertContains(t, tt.log)
		})
	}
}

func TestOversizedRecordsFailOrAreTrimmed(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 3, nil)
	large := make([]byte, 5000)
	headers := []kgo.RecordHeader{{Key: "large", Value: large}, {Key: "h", Value: []byte("v")}, {Key: "weir-job", Value: []byte("j")}}
	check(t, f.newClient().ProduceSync(testContext(t), &kgo.Record{Value: large}, &kgo.Record{Partition: 1, Key: large, Value: []byte("k")},
		&kgo.Record{Partition: 2, Key: []byte("k"), Headers: headers, Value: []byte("h")}).FirstErr())
	for partition, words := range []string{"offset 0: the value has 5000 bytes, more than 100: raise record-max", "a key of 5000 bytes", "oversize: trim"} {
		r := must(f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}, RecordMax: 100}).Open(t.Context(), fmt.Sprint("t/", partition), nil))
		assertFailsWith(t, readAndAck(t, r, -1).err, 65, words)
		r.Close()
	}
	tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true, Trim: true}})
	equal(t, "key", readToEnd(t, tap, "t/1", nil).records[0].Key, nil)
	equal(t, "headers", readToEnd(t, tap, "t/2", nil).records[0], stream.Out{Body: []byte("h"), Key: []byte("k"), Header: map[string]string{"h": "v"}})
	f.log.assertContains(t, "too large are left out")
}

func TestNoCommitLeavesGroupOffsetUnchanged(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil, kfake.NumBrokers(1))
	f.produceWords(0, "a")
	readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g", UntilEnd: true}}), "t/0", nil)
	f.produceWords(0, "b")
	for range 2 {
		equal(t, "a pass from the group's offset", readToEnd(t, f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g", UntilEnd: true}, NoCommit: true}), "t/0", nil).String(), "_ b")
	}
	f.log.assertContains(t, "--data-dir")
}

// A reader stays open until its records are acked, and a buffering sink may delay those acks until other partitions
// deliver records. So a finished reader must not hold fetched data.
func TestFinishedReadersReleaseTheirBuffers(t *testing.T) {
	t.Parallel()
	f := newCluster(t, 1, nil, kfake.NumBrokers(1))
	f.produceWords(0, "a b")
	for _, blocks := range []bool{false, true} {
		r := must(f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}, Blocks: blocks}).Open(t.Context(), "t/0", nil))
		got, s := readAndAck(t, r, -1), r.(*partitionReader).session
		s.mu.Lock()
		held := s.bufferedBytes
		s.mu.Unlock()
		check(t, r.Close())
		equal(t, "numbers, end, and bytes held before and after Close", []any{got, got.err, held, s.bufferedBytes}, []any{"_ a b", io.EOF, 0, 0})
	}
}

// Fetching stops while nobody consumes the readers' records, and all readers continue once they are consumed again.
func TestFetchingIsBounded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const partitions, each = 24, 3
	f := newCluster(t, partitions, nil, kfake.NumBrokers(1))
	c, value := f.newClient(kgo.ProducerBatchCompression(kgo.NoCompression())), make([]byte, 900_000)
	for i := range partitions * each {
		check(t, c.ProduceSync(testContext(t), &kgo.Record{Partition: int32(i % partitions), Value: value}).FirstErr())
	}
	tap, gate := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}}), make(chan struct{})
	s := must(tap.acquireSession())
	defer tap.releaseSession()
	var readers sync.WaitGroup
	var records atomic.Int32
	for i := range partitions {
		readers.Go(func() {
			r := must(tap.Open(t.Context(), fmt.Sprint("t/", i), nil))
			defer r.Close()
			n := len(readAndAck(t, r, 2).records)
			<-gate
			records.Add(int32(n + len(readAndAck(t, r, -1).records)))
		})
	}
	held := 0
	eventually(t, "the session waits for room", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		held = s.bufferedBytes
		return s.bufferFreed != nil
	})
	close(gate)
	readers.Wait()
	equal(t, "within the bound", held <= maxBufferedBytes+maxFetchBytes, true)
	equal(t, "records, and bytes still held", []int{int(records.Load()), s.bufferedBytes}, []int{partitions * each, 0})
}

func TestReaderSurvivesLeaderChangesAndOutages(t *testing.T) {
	t.Parallel()
	f := newFakeCluster(t, 1, nil)
	tap := f.newTap(TapConfig{})
	r := must(tap.Open(t.Context(), "t/0", nil))
	defer r.Close()
	readAndAck(t, r, 1)
	for i := range int32(3) {
		check(t, f.MoveTopicPartition("t", 0, i))
		f.produceWords(0, fmt.Sprint(i))
		equal(t, "record", readAndAck(t, r, 1).String(), fmt.Sprint(i))
	}
	var down atomic.Bool
	down.Store(true)
	f.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) {
		f.KeepControl()
		if down.Load() {
			return nil, errors.New("down"), true
		}
		return nil, nil, false
	})
	got := make(chan readResult)
	go func() { got <- readAndAck(t, r, 1) }()
	eventually(t, "the tap says why it waits", func() bool { return strings.Contains(tap.Waits(), "closed the connection") })
	down.Store(false)
	eventually(t, "it no longer waits, though no record came", func() bool { return tap.Waits() == "" })
	f.produceWords(0, "back")
	equal(t, "record", (<-got).String(), "back")
}

func BenchmarkRead(b *testing.B) {
	f := newCluster(b, 1, nil)
	c := f.newClient(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(10*time.Millisecond))
	const records, size = 200_000, 128
	for range records {
		c.Produce(b.Context(), &kgo.Record{Value: make([]byte, size)}, nil)
	}
	check(b, c.Flush(b.Context()))
	b.SetBytes(records * size)
	b.ReportAllocs()
	for tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{UntilEnd: true}}); b.Loop(); {
		r := must(tap.Open(b.Context(), "t/0", nil))
		for err := error(nil); err == nil || err == stream.ErrGap; {
			_, _, err = r.Next(b.Context())
		}
		r.Close()
	}
}
