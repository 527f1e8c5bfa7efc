package kafka

// This file builds blocks: weir records that carry many Kafka values as lines, which saves per-record overhead.
//
// A block holds the values of one record batch, or of part of one. Sinks detect duplicates by sequence number, so a
// reader that resumes after a failure must build exactly the same blocks as the reader that failed. A batch changes
// only when records are removed from it, so the blocks are the same as long as the reader finds every offset. If an
// offset is missing, the reader starts a new generation, which restarts the partition's sequence numbers.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/brokermsg"
	"weir/internal/linelimit"
	"weir/stream"
)

// maxBlockBytes is the size limit of a block that holds several values.
const maxBlockBytes = 128 << 10

// framingWithMeta is a flag in a framing code (see currentFraming). It means that each block has a header with the
// metadata of its Kafka messages (TapConfig.Meta), and also ends when that header is full.
const framingWithMeta = 1 << 6

// currentFraming returns the framing code for a new generation. The code is stored in every position and tells how
// Kafka values are grouped into records. Zero means one record per value. Any other code is the base-2 logarithm of
// the block size limit in bytes, optionally combined with framingWithMeta.
func (t *Tap) currentFraming() uint8 {
	if t.topicCompacted.Load() {
		return 0
	}
	return t.configuredFraming()
}

// canResumeFraming reports whether the tap can continue a generation that was read with the given framing code. Code 0,
// one record per value, is also acceptable if the pipeline works with both blocks and single values (AnyRecords).
func (t *Tap) canResumeFraming(framing uint8) bool {
	return framing == t.configuredFraming() || framing == 0 && t.cfg.AnyRecords
}

// detectCompaction asks the brokers whether the topic is compacted, and sets t.topicCompacted. The blocks of a
// compacted topic would change between two reads, and sinks would then fail to detect duplicates.
func (t *Tap) detectCompaction(ctx context.Context) {
	const name = "cleanup.policy"
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.topic, ConfigNames: []string{name}}}
	err := t.withSession(func(s *tapSession) error {
		resp, err := requestWithTimeout[*kmsg.DescribeConfigsResponse](ctx, s.client, req)
		if err != nil || len(resp.Resources) != 1 {
			return cmp.Or(err, errIncompleteResponse)
		}
		t.topicCompacted.Store(slices.ContainsFunc(resp.Resources[0].Configs, func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
			return c.Name == name && c.Value != nil && strings.Contains(*c.Value, "compact")
		}))
		return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	})
	if err != nil {
		t.cfg.Log.Info("the brokers do not say whether the topic is compacted: if it is, set records: line", "topic", t.topic, "err", err)
	}
}

// configuredFraming returns the framing code that the configuration implies, regardless of compaction.
func (t *Tap) configuredFraming() uint8 {
	if !t.cfg.Blocks {
		return 0
	}
	framing := uint8(max(bits.Len(uint(min(t.cfg.RecordMax, maxBlockBytes)))-1, 1)) // log2 of the size limit, rounded down, and at least 1
	if t.cfg.Meta {
		framing |= framingWithMeta
	}
	return framing
}

// nextBlock returns the next values of the current batch as one block. If the batch has no value to return, it returns
// stream.ErrGap, which uses up a sequence number without a record.
func (r *partitionReader) nextBlock(ctx context.Context) (stream.Out, stream.Position, error) {
	n, size := 0, 0                              // size counts the values as Kafka stores them, before any conversion.
	lines, maxLines := 0, linelimit.LineCap(ctx) // --limit may cap the lines of this block; 0 means no cap
	r.resetMessagesHeader()
	for r.blockBody = r.blockBody[:0]; n < len(r.records) && r.records[n].Offset < r.endOffset; n++ {
		value := bytes.TrimSuffix(r.records[n].Value, []byte{'\n'})
		if n > 0 && size+len(value) > 1<<(r.pos.framing&^framingWithMeta) {
			break
		}
		if limit := r.tap.cfg.RecordMax; len(value) > limit {
			r.pos.offset = r.records[n].Offset
			if err := r.skipBadInput(ctx, fmt.Errorf("the value has %d bytes, more than %d: raise record-max", len(value), limit)); err != nil {
				return stream.Out{}, nil, err
			}
			r.records = r.records[1:] // An oversized value fits no block, so it is always the first here.
			break
		}
		size += len(value) + 1
		if r.tap.cfg.Documents { // Put each multi-line JSON document on one line.
			value = brokermsg.FlattenDocuments(value)
		}
		if maxLines > 0 {
			lines += int(stream.Lines(value))
			if n > 0 && lines > maxLines {
				break
			}
		}
		if r.tap.cfg.Meta && !r.appendMessageMeta(r.records[n], value) {
			if n == 0 { // The value's key and headers are so large that they need a record of their own.
				return r.nextRecordAsBlock(ctx)
			}
			break
		}
		r.blockBody = append(append(r.blockBody, value...), '\n')
	}
	r.records = r.records[n:]
	r.advancePastBlock()
	if n == 0 {
		return stream.Out{}, r.encodedPos, stream.ErrGap
	}
	out := stream.Out{Body: r.blockBody[:len(r.blockBody)-1]}
	if r.tap.cfg.Meta {
		out.Header = map[string]string{brokermsg.HeaderMessages: string(r.messagesHeader)}
	}
	return out, r.encodedPos, nil
}

// advancePastBlock moves the position to the next unread record of the batch, or to the end of the batch.
func (r *partitionReader) advancePastBlock() {
	r.pos.offset = r.decodedUpTo // the offset after the batch
	if len(r.records) > 0 {
		r.pos.offset = r.records[0].Offset
	}
	r.encodedPos = r.pos.appendTo(r.encodedPos[:0])
}

// nextRecordAsBlock returns the next Kafka record of the batch by itself, in place of a block.
func (r *partitionReader) nextRecordAsBlock(ctx context.Context) (stream.Out, stream.Position, error) {
	r.pos.offset = r.records[0].Offset
	out, position, err := r.nextRecord(ctx)
	if position == nil {
		return out, nil, err
	}
	r.advancePastBlock()
	return out, r.encodedPos, err
}

// resetMessagesHeader starts a new brokermsg.HeaderMessages value, which begins with TOPIC/PARTITION.
func (r *partitionReader) resetMessagesHeader() {
	r.messagesHeader = append(append(r.messagesHeader[:0], r.tap.topic...), '/')
	r.messagesHeader = strconv.AppendInt(r.messagesHeader, int64(r.partition), 10)
}

// appendMessageMeta adds the offset, timestamp, key and headers of rec to the block's brokermsg.HeaderMessages value.
// If they do not fit, it leaves that value unchanged and returns false.
func (r *partitionReader) appendMessageMeta(rec *kgo.Record, value []byte) bool {
	clear(r.header)
	for _, h := range rec.Headers {
		r.copyHeader(h)
	}
	m := brokermsg.Metadata{Lines: int(stream.Lines(value)), Offset: rec.Offset, Time: rec.Timestamp, Key: rec.Key, Header: r.header}
	extended := m.AppendEntry(r.messagesHeader)
	if len(extended) > brokermsg.MaxMessagesHeaderBytes {
		return false
	}
	r.messagesHeader = extended
	return true
}

// hasEveryOffset reports whether the batch at the start of b begins at or before offset from, and has a record for
// every offset in its range. A batch in one of the old message set formats never qualifies.
func hasEveryOffset(b []byte, from int64) bool {
	size, next := peekBatch(b)
	if size < batchHeaderBytes || b[batchMagicPos] < 2 { // Magic 2 is the record batch format of Kafka 0.11 and later.
		return false
	}
	first := int64(binary.BigEndian.Uint64(b))
	return first <= from && int64(binary.BigEndian.Uint32(b[batchHeaderBytes-4:])) == next-first // The last four bytes of the batch header are the record count.
}
