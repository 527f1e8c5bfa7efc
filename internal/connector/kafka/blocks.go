package kafka

// Blocks. A block has the values of one batch, or of a part of it, as lines. Batches do not change unless records are removed, so another
// reader cuts the same blocks as long as it finds every offset. If it does not, it begins a new generation.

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

// blockBytes is the most of a block with several values.
const blockBytes = 128 << 10

// cutMeta is a bit of a cut: a block also ends when the header that describes its messages is full.
const cutMeta = 1 << 6

// cut is the rule by which a tap makes records, for its marks: 0 for a record of each value, else the most bytes of a block as a power of two.
func (t *Tap) cut() uint8 {
	if t.compacted.Load() {
		return 0
	}
	return t.configuredCut()
}

// continues reports whether the tap can continue a generation that has a cut.
func (t *Tap) continues(cut uint8) bool {
	return cut == t.configuredCut() || cut == 0 && t.cfg.AnyRecords
}

// askPolicy finds out whether the topic is compacted. Its blocks would then change between two readings, and sinks would miss duplicates.
func (t *Tap) askPolicy(ctx context.Context) {
	const name = "cleanup.policy"
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.topic, ConfigNames: []string{name}}}
	err := t.with(func(s *session) error {
		answer, err := ask[*kmsg.DescribeConfigsResponse](ctx, s.client, req)
		if err != nil || len(answer.Resources) != 1 {
			return cmp.Or(err, errUnanswered)
		}
		t.compacted.Store(slices.ContainsFunc(answer.Resources[0].Configs, func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
			return c.Name == name && c.Value != nil && strings.Contains(*c.Value, "compact")
		}))
		return kerr.ErrorForCode(answer.Resources[0].ErrorCode)
	})
	if err != nil {
		t.cfg.Log.Info("the brokers do not say whether the topic is compacted: if it is, set records: line", "topic", t.topic, "err", err)
	}
}

func (t *Tap) configuredCut() uint8 {
	if !t.cfg.Blocks {
		return 0
	}
	cut := uint8(max(bits.Len(uint(min(t.cfg.RecordMax, blockBytes)))-1, 1))
	if t.cfg.Meta {
		cut |= cutMeta
	}
	return cut
}

// block returns the next values of the batch, or a gap for a batch without any.
func (r *reader) block(ctx context.Context) (stream.Out, stream.Position, error) {
	n, size := 0, 0 // The cut goes by the size of the values as Kafka has them.
	lines, linesMax := 0, linelimit.LineCap(ctx)
	r.beginMessages()
	for r.body = r.body[:0]; n < len(r.records) && r.records[n].Offset < r.end; n++ {
		value := bytes.TrimSuffix(r.records[n].Value, []byte{'\n'})
		if n > 0 && size+len(value) > 1<<(r.at.cut&^cutMeta) {
			break
		}
		if most := r.tap.cfg.RecordMax; len(value) > most {
			r.at.offset = r.records[n].Offset
			if err := r.setAside(ctx, fmt.Errorf("the value has %d bytes, more than %d: raise record-max", len(value), most)); err != nil {
				return stream.Out{}, nil, err
			}
			r.records = r.records[1:] // It is the first, since it fits no block.
			break
		}
		size += len(value) + 1
		if r.tap.cfg.Documents {
			value = brokermsg.FlattenDocuments(value)
		}
		if linesMax > 0 {
			lines += int(stream.Lines(value))
			if n > 0 && lines > linesMax {
				break
			}
		}
		if r.tap.cfg.Meta && !r.addMessage(r.records[n], value) {
			if n == 0 { // Its key and headers need a record of their own.
				return r.alone(ctx)
			}
			break
		}
		r.body = append(append(r.body, value...), '\n')
	}
	r.records = r.records[n:]
	r.endBlock()
	if n == 0 {
		return stream.Out{}, r.position, stream.ErrGap
	}
	out := stream.Out{Body: r.body[:len(r.body)-1]}
	if r.tap.cfg.Meta {
		out.Header = map[string]string{brokermsg.HeaderMessages: string(r.messages)}
	}
	return out, r.position, nil
}

// endBlock moves the position to the next record of the batch, or to its end.
func (r *reader) endBlock() {
	r.at.offset = r.through
	if len(r.records) > 0 {
		r.at.offset = r.records[0].Offset
	}
	r.position = r.at.append(r.position[:0])
}

// alone returns the next record of the batch in place of a block.
func (r *reader) alone(ctx context.Context) (stream.Out, stream.Position, error) {
	r.at.offset = r.records[0].Offset
	out, at, err := r.take(ctx)
	if at == nil {
		return out, nil, err
	}
	r.endBlock()
	return out, r.position, err
}

func (r *reader) beginMessages() {
	r.messages = append(append(r.messages[:0], r.tap.topic...), '/')
	r.messages = strconv.AppendInt(r.messages, int64(r.partition), 10)
}

// addMessage describes the next value of a block, and reports whether the header has room for that.
func (r *reader) addMessage(k *kgo.Record, value []byte) bool {
	clear(r.header)
	for _, h := range k.Headers {
		r.add(h)
	}
	m := brokermsg.Metadata{Lines: int(stream.Lines(value)), Offset: k.Offset, Time: k.Timestamp, Key: k.Key, Header: r.header}
	text := m.AppendEntry(r.messages)
	if len(text) > brokermsg.MaxMessagesHeaderBytes {
		return false
	}
	r.messages = text
	return true
}

// intact reports whether the batch at the start of b has every offset from one on.
func intact(b []byte, from int64) bool {
	size, next := firstBatch(b)
	if size < batchHead || b[magicAt] < 2 {
		return false
	}
	first := int64(binary.BigEndian.Uint64(b))
	return first <= from && int64(binary.BigEndian.Uint32(b[batchHead-4:])) == next-first
}
