package wire

import (
	"encoding/binary"
	"time"
)

// WindowBytes is how many bytes a sender may write after its HELLO before it has had a WINDOW. It lets a link run at full speed on a
// LAN.
const WindowBytes = 512 << 10

// Window says how many bytes the sender may write. It replaces the WINDOW before it, and may allow less.
type Window struct {
	Read  uint64        // bytes after the HELLO that the receiver has read
	Size  uint64        // bytes that may be written beyond these
	Ahead time.Duration // the longest round trip from the receiver to a sink
	Short bool          // Size would be larger if the receiver had more memory
}

// Append appends the frame.
func (w Window) Append(b []byte) []byte {
	at := len(b)
	b = append(b, 0, 0, 0, 0, 0)
	b = binary.AppendUvarint(b, w.Read)
	b = binary.AppendUvarint(b, w.Size)
	b = binary.AppendUvarint(b, uint64(w.Ahead/time.Microsecond))
	if b = append(b, 0); w.Short {
		b[len(b)-1] = 1
	}
	PutHeader(b[at:], TypeWindow, len(b)-at-HeaderBytes)
	return b
}

// ParseWindow reads the body of a WINDOW.
func ParseWindow(body []byte) (Window, error) {
	d := decoder{b: body}
	w := Window{Read: d.uvarint(), Size: d.uvarint()}
	w.Ahead = time.Duration(min(d.uvarint(), uint64(time.Hour/time.Microsecond))) * time.Microsecond
	w.Short = d.byte() == 1
	return w, d.end()
}
