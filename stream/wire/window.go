package wire

import (
	"encoding/binary"
	"time"
)

// WindowBytes is the initial flow control window: the number of bytes that a sender may write after HELLO, the first
// frame of a link, before it has received a WINDOW frame. It is enough for a link to run at full speed on a LAN.
const WindowBytes = 512 << 10

// Window is the frame with which the receiver of a link limits how many bytes the sender may write. It keeps the
// data in flight within the receiver's memory budget, which QUIC's own flow control does not consider. Each WINDOW
// replaces the previous one, and may shrink the limit.
type Window struct {
	Read  uint64        // bytes that the receiver has read since the HELLO
	Size  uint64        // bytes that the sender may write beyond Read
	Ahead time.Duration // downstream latency: the longest round-trip time from the receiver to a sink
	Short bool          // memory pressure: the receiver would otherwise offer a larger Size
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
	w.Ahead = time.Duration(min(d.readUvarint(), uint64(time.Hour/time.Microsecond))) * time.Microsecond
	w.Short = d.readByte() == 1
	return w, d.finish()
}
