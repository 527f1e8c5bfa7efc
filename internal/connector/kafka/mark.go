package kafka

import (
	"encoding/binary"
	"fmt"

	"weir/internal/connector"
)

// mark is a position: a place in a partition. A ledger is a mark too.
type mark struct {
	last   bool   // the generation ends here, and the next one begins at this place
	cut    uint8  // see Tap.cut
	width  uint16 // how many partitions the topic had when the tap first saw it
	id     uint64 // of the topic; 0: the brokers do not say
	offset int64  // of the next record; offsetStart: the first that the partition has
	epoch  int32  // 1 more than the leader epoch of the last batch that was read; 0: not known
}

const (
	// markVersion begins each mark, and no position of another tap.
	markVersion = 'K'
	markBytes   = 20 // without the epoch
)

func (m *mark) append(b []byte) []byte {
	flags := m.cut << 1
	if m.last {
		flags |= 1
	}
	b = binary.BigEndian.AppendUint16(append(b, markVersion, flags), m.width)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, m.id), uint64(m.offset))
	if m.epoch > 0 {
		b = binary.BigEndian.AppendUint32(b, uint32(m.epoch))
	}
	return b
}

func parseMark(b []byte) (m mark, ok bool) {
	if len(b) != markBytes && len(b) != markBytes+4 || b[0] != markVersion {
		return m, false
	}
	m = mark{
		last: b[1]&1 == 1, cut: b[1] >> 1, width: binary.BigEndian.Uint16(b[2:]),
		id: binary.BigEndian.Uint64(b[4:]), offset: int64(binary.BigEndian.Uint64(b[12:])),
	}
	if len(b) > markBytes {
		m.epoch = int32(binary.BigEndian.Uint32(b[markBytes:]))
	}
	return m, true
}

// rewind ends the generation. The next one begins at an earlier offset.
func (m *mark) rewind(offset int64) {
	m.offset = offset
	m.epoch = 0
	m.last = true
}

// of reports whether the mark may be a place in the topic that has the name now.
func (m *mark) of(topic *metadata) bool { return m.id == 0 || topic.id() == 0 || m.id == topic.id() }

// resetAt is the reset after the last mark of a generation. It is routine: no record comes twice, and the reader has warned of what
// was wrong.
func resetAt(offset int64) error {
	if offset == offsetStart {
		return connector.RoutineReset("the partition is read from its start")
	}
	return connector.RoutineReset(fmt.Sprintf("the partition goes on at offset %d", offset))
}
