package kafka

import (
	"cmp"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// batches decodes what was fetched, one batch at a time: compressed ones may be a hundred times their size. Pure.
type batches struct {
	size    int // of all, in bytes
	rest    []byte
	aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction // those whose marker is yet to come, by their first offsets
	spare   []kgo.Record                                         // of the last batch, for the next
}

func (b *batches) reset(f fetched) {
	clear(b.spare[:cap(b.spare)]) // they point into what was fetched
	b.size, b.rest, b.aborted = len(f.batches), f.batches, f.aborted
	slices.SortFunc(b.aborted, func(x, y kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(x.FirstOffset, y.FirstOffset)
	})
}

// next returns the committed records of the next batch from an offset on, which are lent until the next call. It also returns the offset
// after the batch.
func (b *batches) next(from int64, decompressor kgo.Decompressor) ([]*kgo.Record, int64, error) {
	size, after := firstBatch(b.rest)
	begun := 0
	for begun < len(b.aborted) && b.aborted[begun].FirstOffset < after {
		begun++
	}
	one := kmsg.FetchResponseTopicPartition{RecordBatches: b.rest[:size], AbortedTransactions: b.aborted[:begun]}
	b.rest = b.rest[size:]
	got, through := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		Offset: from, IsolationLevel: kgo.ReadCommitted(), KeepControlRecords: true, Pools: []kgo.Pool{b},
	}, &one, decompressor, nil)
	switch {
	case got.Err != nil:
		return nil, from, got.Err
	case through < after:
		return nil, from, errors.New("its batch is damaged")
	case len(got.Records) == 0 || !got.Records[0].Attrs.IsControl():
		return got.Records, through, nil
	}
	// The key of a marker is a version and a type, of two bytes each. Type 0 ends an aborted transaction.
	if marker := got.Records[0]; len(marker.Key) >= 4 && marker.Key[2] == 0 && marker.Key[3] == 0 {
		for i, t := range b.aborted[:begun] {
			if t.ProducerID == marker.ProducerID {
				b.aborted = slices.Delete(b.aborted, i, i+1)
				break
			}
		}
	}
	return nil, through, nil
}

// GetRecords implements kgo.PoolRecords.
func (b *batches) GetRecords(n int) []kgo.Record {
	b.spare = slices.Grow(b.spare[:0], n)
	return b.spare[:n]
}

// PutRecords implements kgo.PoolRecords. The records are spare already.
func (b *batches) PutRecords([]kgo.Record) {}
