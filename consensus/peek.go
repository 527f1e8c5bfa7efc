package consensus

import (
	"encoding/json"
	"io"
	"net"
)

// Peek returns the State of the node at the other end of a new stream to HandleWatch, without its backlogs. It returns nil if that node has no
// log, or one of a newer program. The caller closes the stream.
func Peek(conn net.Conn) (*State, error) {
	if err := writeFrame(conn, requestAfter(new(State))); err != nil {
		return nil, err
	}
	var f watchFrame
	if err := readFrame(conn, frameBytesMax, &f); err != nil || f.StateBytes == 0 {
		return f.State, err
	}
	head := new(State)
	return head, json.NewDecoder(io.LimitReader(conn, frameBytesMax)).Decode(head)
}
