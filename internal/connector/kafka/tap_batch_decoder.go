package kafka

import (
	"cmp"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// batchDecoder decodes the Kafka record batches that were fetched for one partition of a topic, and filters out the
// records of aborted transactions. In this file, a record is a Kafka message and not one of weir's records. The decoder
// handles one batch at a time, because a compressed batch may expand to a hundred times its size. It does no I/O.
type batchDecoder struct {
	fetchedBytes int    // total size of the fetched batches, decoded or not
	undecoded    []byte // the batches that remain to be decoded
	// abortedTxns lists the aborted transactions whose abort marker has not been decoded yet, sorted by first offset.
	abortedTxns []kmsg.FetchResponseTopicPartitionAbortedTransaction
	// recordPool holds the records of the last batch. The next batch reuses its memory.
	recordPool []kgo.Record
}

// reset discards the decoder's state and makes it decode the batches of a new fetch.
func (d *batchDecoder) reset(result fetchResult) {
	clear(d.recordPool[:cap(d.recordPool)]) // The records point into the previous fetch and would keep it alive.
	d.fetchedBytes, d.undecoded, d.abortedTxns = len(result.batches), result.batches, result.abortedTxns
	slices.SortFunc(d.abortedTxns, func(x, y kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(x.FirstOffset, y.FirstOffset)
	})
}

// decodeNext decodes the next batch. It returns the batch's committed records at or after offset from, and the offset
// that follows the batch. The records are valid only until the next call.
func (d *batchDecoder) decodeNext(from int64, decompressor kgo.Decompressor) ([]*kgo.Record, int64, error) {
	size, nextOffset := peekBatch(d.undecoded) // reads only the header of the first batch
	// Count the aborted transactions that begin in this batch or before it. Only those can have records in it.
	numStartedTxns := 0
	for numStartedTxns < len(d.abortedTxns) && d.abortedTxns[numStartedTxns].FirstOffset < nextOffset {
		numStartedTxns++
	}
	singleBatch := kmsg.FetchResponseTopicPartition{RecordBatches: d.undecoded[:size], AbortedTransactions: d.abortedTxns[:numStartedTxns]}
	d.undecoded = d.undecoded[size:]
	decoded, decodedUpTo := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		Offset: from, IsolationLevel: kgo.ReadCommitted(), KeepControlRecords: true, Pools: []kgo.Pool{d},
	}, &singleBatch, decompressor, nil)
	switch {
	case decoded.Err != nil:
		return nil, from, decoded.Err
	case decodedUpTo < nextOffset:
		return nil, from, errors.New("its batch is damaged")
	case len(decoded.Records) == 0 || !decoded.Records[0].Attrs.IsControl():
		return decoded.Records, decodedUpTo, nil
	}
	// The batch holds a transaction marker, whose key is a two-byte version and a two-byte type. Type 0 means abort, and
	// ends the producer's oldest aborted transaction. Remove that one, or it would hide the producer's later records too.
	if marker := decoded.Records[0]; len(marker.Key) >= 4 && marker.Key[2] == 0 && marker.Key[3] == 0 {
		for i, txn := range d.abortedTxns[:numStartedTxns] {
			if txn.ProducerID == marker.ProducerID {
				d.abortedTxns = slices.Delete(d.abortedTxns, i, i+1)
				break
			}
		}
	}
	return nil, decodedUpTo, nil
}

// GetRecords implements kgo.PoolRecords.
func (d *batchDecoder) GetRecords(n int) []kgo.Record {
	d.recordPool = slices.Grow(d.recordPool[:0], n)
	return d.recordPool[:n]
}

// PutRecords implements kgo.PoolRecords. It does nothing, because the records never leave recordPool.
func (d *batchDecoder) PutRecords([]kgo.Record) {}
