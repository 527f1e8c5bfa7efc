package consensus

import (
	"encoding/json"
	"io"
	"net"
)

// Peek fetches another node's State, excluding the job backlogs, without joining the cluster. conn must be a new stream
// that the other node serves with HandleWatch. Peek returns nil if that node has no log, or a log that requires a newer
// release. The caller closes conn.
func Peek(conn net.Conn) (*State, error) {
	if err := writeFrame(conn, newWatchRequest(new(State))); err != nil {
		return nil, err
	}
	var f watchFrame
	if err := readFrame(conn, maxFrameBytes, &f); err != nil || f.StateBytes == 0 {
		return f.State, err
	}
	// The State follows the frame. Decode only its JSON head, which precedes the backlogs.
	head := new(State)
	return head, json.NewDecoder(io.LimitReader(conn, maxFrameBytes)).Decode(head)
}
