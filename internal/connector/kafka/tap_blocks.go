package kafka

// This file builds blocks: weir records that carry the values of many Kafka messages as lines, which saves per-record
// overhead. Kafka also calls its messages records, and r.records holds those of the current batch that are still unread.
//
// A block holds the values of one Kafka record batch, or of part of one. Sinks detect duplicates by sequence number, so
// a reader that resumes after a failure must build exactly the same blocks as the reader that failed. A batch changes
// only when Kafka removes messages from it, as compaction does, and that leaves gaps in its offsets. The blocks are thus
// the same as long as there are no gaps. If there is one, the reader starts a new generation, which restarts the
// partition's sequence numbers.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/record/brokermsg"
	"weir/internal/record/document"
	"weir/internal/record/linelimit"
	"weir/stream"
)

// maxBlockBytes is the size limit of a block that holds several values.
const maxBlockBytes = 128 << 10

// framingWithMeta is a flag in a framing code (see currentFraming). It means that each block has a header with the
// offset, timestamp, key and headers of each of its messages, as cfg.Meta requests. The size of that header is limited,
// so a block also ends when the header is full.
const framingWithMeta = 1 << 6

// framingWithDocuments is a flag in a framing code. It means that a document with several lines is a record of its own,
// since a block cannot carry its mark. The generations that release 0.7.0 has started lack the flag.
const framingWithDocuments = 1 << 5

// currentFraming returns the framing code for a new generation. The code is stored in every position and tells how
// Kafka values are grouped into records. Zero means one record per value. Any other code is the base-2 logarithm of
// the block size limit in bytes, combined with the flags above.
func (t *Tap) currentFraming() uint8 {
	if t.choosesFraming() && !t.isUncompacted.Load() {
		return 0
	}
	return t.configuredFraming()
}

// choosesFraming reports whether the tap decides between blocks and single values, by the topic's compaction.
func (t *Tap) choosesFraming() bool {
	return t.cfg.Blocks && t.cfg.AnyRecords
}

// canResumeFraming reports whether the tap can continue a generation that was read with the given framing code. That is
// so if the code is the configured one. Code 0, one record per value, is also acceptable if cfg.AnyRecords says that
// blocks are optional.
func (t *Tap) canResumeFraming(framing uint8) bool {
	configured := t.configuredFraming()
	return framing == configured || framing == configured&^framingWithDocuments || framing == 0 && t.cfg.AnyRecords
}

// detectCompaction asks the brokers whether the topic is compacted, and sets t.isUncompacted. The blocks of a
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
		for _, c := range resp.Resources[0].Configs {
			if c.Name == name && c.Value != nil {
				t.isUncompacted.Store(!strings.Contains(*c.Value, "compact"))
				return nil
			}
		}
		return cmp.Or(kerr.ErrorForCode(resp.Resources[0].ErrorCode), errIncompleteResponse)
	})
	if err == nil || ctx.Err() != nil {
		return
	}
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		err = errors.New("the user lacks the permission DescribeConfigs")
	}
	t.once.compactionWarning.Do(func() {
		t.cfg.Log.Warn("the topic may be compacted, so a new reading uses lines, which are slower than blocks",
			"topic", t.topic, "err", t.explainError(err), "remedy", "set records: block if it is not compacted, or else records: line")
	})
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
	return framing | framingWithDocuments
}

// nextBlock returns the next values of the current batch as one block. If the batch has no value left, or the next one
// is skipped as too large, it returns stream.ErrGap. The caller then uses up a sequence number without emitting a record.
func (r *partitionReader) nextBlock(ctx context.Context) (stream.Out, stream.Position, error) {
	n, size := 0, 0                              // size counts the values as Kafka stores them, before any conversion.
	lines, maxLines := 0, linelimit.LineCap(ctx) // --limit may cap the lines of this block; 0 means no cap
	r.resetMessagesHeader()
	for r.blockBody = r.blockBody[:0]; n < len(r.records) && r.records[n].Offset < r.endOffset; n++ {
		value := bytes.TrimSuffix(r.records[n].Value, []byte{'\n'})
		if n > 0 && size+len(value) > 1<<(r.pos.framing&^(framingWithMeta|framingWithDocuments)) {
			break
		}
		if limit := r.tap.cfg.RecordMax; len(value) > limit {
			r.pos.offset = r.records[n].Offset
			cause := fmt.Errorf("the value has %d bytes, more than %d: raise record-max", len(value), limit)
			if err := r.skipBadInput(ctx, cause, value); err != nil {
				return stream.Out{}, nil, err
			}
			r.records = r.records[1:] // The oversized value is the first, since the size check above ends any block that has begun.
			break
		}
		size += len(value) + 1
		if r.tap.cfg.Documents { // The values are JSON documents, and each must be put on a single line.
			value = brokermsg.FlattenDocuments(value)
		}
		if maxLines > 0 {
			lines += int(stream.Lines(value))
			if n > 0 && lines > maxLines {
				break
			}
		}
		if r.documentMark(r.records[n], value) != nil || r.tap.cfg.Meta && !r.appendMessageMeta(r.records[n], value) {
			if n == 0 { // The value is a document, or its key and headers are so large that they need a record of their own.
				return r.nextSingleMessage(ctx)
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

// documentMark returns the header that marks the body of msg as a document among blocks, or nil if it needs none.
func (r *partitionReader) documentMark(msg *kgo.Record, body []byte) map[string]string {
	if r.pos.framing != 0 && r.pos.framing&framingWithDocuments == 0 {
		return nil
	}
	return document.Mark(body, nil, contentTypeOf(msg))
}

// advancePastBlock moves the position to the next unread message of the batch, or to the end of the batch.
func (r *partitionReader) advancePastBlock() {
	r.pos.offset = r.decodedUpTo // the offset after the batch
	if len(r.records) > 0 {
		r.pos.offset = r.records[0].Offset
	}
	r.encodedPos = r.pos.appendTo(r.encodedPos[:0])
}

// nextSingleMessage returns the next message of the batch as a weir record of its own, in place of a block.
func (r *partitionReader) nextSingleMessage(ctx context.Context) (stream.Out, stream.Position, error) {
	r.pos.offset = r.records[0].Offset
	out, position, err := r.nextRecord(ctx)
	if position == nil { // The read has failed, and no message was consumed.
		return out, nil, err
	}
	r.advancePastBlock()
	return out, r.encodedPos, err
}

// resetMessagesHeader starts the header that describes the messages of a new block. It begins with TOPIC/PARTITION.
func (r *partitionReader) resetMessagesHeader() {
	r.messagesHeader = append(append(r.messagesHeader[:0], r.tap.topic...), '/')
	r.messagesHeader = strconv.AppendInt(r.messagesHeader, int64(r.partition), 10)
}

// appendMessageMeta adds the offset, timestamp, key and Kafka headers of rec to r.messagesHeader. If they do not fit, it
// leaves r.messagesHeader unchanged and returns false.
func (r *partitionReader) appendMessageMeta(rec *kgo.Record, value []byte) bool {
	clear(r.header) // r.header is a reusable map, which copyHeader fills with the Kafka headers of rec.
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
