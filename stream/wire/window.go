package wire

import (
	"encoding/binary"
	"time"
)

// WindowBytes is the initial size of a link's flow control window, which limits bytes, whereas credit limits records. A
// sender may write this much after HELLO, the first frame of a link, before it has received a WINDOW frame. It is enough
// for a link to run at full speed on a LAN.
const WindowBytes = 512 << 10

// Window is the frame with which the receiver of a link limits how many bytes the sender may write. It keeps the
// data in flight within the receiver's memory budget, which QUIC's own flow control does not consider. Each WINDOW
// replaces the previous one, and may shrink the limit.
type Window struct {
	Read uint64 // bytes that the receiver has read since the HELLO
	Size uint64 // bytes that the sender may write beyond Read
	// Ahead is the longest round-trip time from the receiver to any sink downstream. Acks take that much longer to arrive, so
	// the sender allows for more unacked records.
	Ahead time.Duration
	// Short means that the receiver is short of memory, and would otherwise offer a larger Size.
	Short bool
}

// Append appends the encoded frame to b.
func (w Window) Append(b []byte) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0, 0) // space for the frame header, which PutHeader fills in
	b = binary.AppendUvarint(b, w.Read)
	b = binary.AppendUvarint(b, w.Size)
	b = binary.AppendUvarint(b, uint64(w.Ahead/time.Microsecond))
	if b = append(b, 0); w.Short {
		b[len(b)-1] = 1
	}
	PutHeader(b[start:], TypeWindow, len(b)-start-HeaderBytes)
	return b
}

// ParseWindow decodes the body of a WINDOW.
func ParseWindow(body []byte) (Window, error) {
	d := decoder{buf: body}
	w := Window{Read: d.readUvarint(), Size: d.readUvarint()}
	// The value is capped at an hour, so that the conversion to nanoseconds cannot overflow.
	w.Ahead = time.Duration(min(d.readUvarint(), uint64(time.Hour/time.Microsecond))) * time.Microsecond
	w.Short = d.readByte() == 1
	return w, d.finish()
}
