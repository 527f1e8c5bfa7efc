package kafka

import (
	"encoding/binary"
	"fmt"

	"weir/internal/connector"
)

// partitionPosition is the decoded form of the tap's stream.Position: the checkpoint from which any node can resume a
// partition.
//
// weir numbers the records of a partition within a generation, and sinks detect duplicates by those numbers. When a
// reader cannot continue the numbering, for example after Kafka has truncated the partition, it ends the generation.
// The last position is then stored as the partition's read history, and the next generation starts from it.
type partitionPosition struct {
	endsGeneration bool // the generation ends here, and the next one starts at this offset
	// framing is a code for how Kafka messages become records. 0 means one record per message. Any other value means that
	// messages are grouped into blocks, and encodes the size limit of a block.
	framing uint8
	// initialPartitions is how many partitions the topic had when the tap first saw it. A partition that was added later is
	// read from its start, even if the tap is set to read only new messages.
	initialPartitions uint16
	topicID           uint64 // the topic's UUID folded into 64 bits; 0 if the brokers report none
	offset            int64  // the Kafka offset of the next message, or offsetStart for the earliest one in the partition
	epochPlusOne      int32  // Kafka's leader epoch of the last batch read, plus one so that 0 can mean unknown
}

const (
	// positionFormatTag is the first byte of every encoded position. No other tap's positions begin with it.
	positionFormatTag = 'K'
	// positionBytes is the size of an encoded position without the optional leader epoch.
	positionBytes = 20
)

// appendTo appends the encoded position to b. The layout is big-endian: the format tag, a byte with the framing code
// and the endsGeneration bit, the partition count, the topic ID, the offset and, if it is known, the leader epoch.
func (p *partitionPosition) appendTo(b []byte) []byte {
	flags := p.framing << 1
	if p.endsGeneration {
		flags |= 1
	}
	b = binary.BigEndian.AppendUint16(append(b, positionFormatTag, flags), p.initialPartitions)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, p.topicID), uint64(p.offset))
	if p.epochPlusOne > 0 {
		b = binary.BigEndian.AppendUint32(b, uint32(p.epochPlusOne))
	}
	return b
}

// parsePosition decodes a position. It returns false if b is empty or was written by another kind of tap.
func parsePosition(b []byte) (p partitionPosition, ok bool) {
	if len(b) != positionBytes && len(b) != positionBytes+4 || b[0] != positionFormatTag {
		return p, false
	}
	p = partitionPosition{
		endsGeneration: b[1]&1 == 1, framing: b[1] >> 1, initialPartitions: binary.BigEndian.Uint16(b[2:]),
		topicID: binary.BigEndian.Uint64(b[4:]), offset: int64(binary.BigEndian.Uint64(b[12:])),
	}
	if len(b) > positionBytes {
		p.epochPlusOne = int32(binary.BigEndian.Uint32(b[positionBytes:]))
	}
	return p, true
}

// rewind ends the generation, and makes the next one start at an earlier offset.
func (p *partitionPosition) rewind(offset int64) {
	p.offset = offset
	p.epochPlusOne = 0
	p.endsGeneration = true
}

// belongsTo reports whether the position may refer to the given topic, rather than to a deleted topic with the same
// name. If either topic ID is unknown, it returns true.
func (p *partitionPosition) belongsTo(topic *topicMetadata) bool {
	return p.topicID == 0 || topic.topicID() == 0 || p.topicID == topic.topicID()
}

// generationResetError returns the error that a reader reports after the last position of a generation. It is a
// stream.ErrReset, which makes weir start a new generation. RoutineReset tells weir not to warn about that. No warning
// is needed, because no record is delivered twice and the reader has already logged any problem.
func generationResetError(offset int64) error {
	if offset == offsetStart {
		return connector.RoutineReset("the partition is read from the beginning")
	}
	return connector.RoutineReset(fmt.Sprintf("the partition resumes at offset %d", offset))
}
