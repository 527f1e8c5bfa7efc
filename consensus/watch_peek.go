package consensus

import (
	"encoding/json"
	"io"
	"net"
)

// Peek fetches another node's State, excluding the job backlogs, without joining the cluster. It sends the request with
// which an observer starts to follow the log, and reads only the first response. conn must be a new stream that the other
// node serves with HandleWatch. Peek returns nil if that node has no log, or a log that requires a newer release. The
// caller closes conn.
func Peek(conn net.Conn) (*State, error) {
	if err := writeFrame(conn, newWatchRequest(new(State))); err != nil {
		return nil, err
	}
	// The response frame either contains the State, or gives in StateBytes the size of a State that is sent after it.
	var f watchFrame
	if err := readFrame(conn, maxFrameBytes, &f); err != nil || f.StateBytes == 0 {
		return f.State, err
	}
	// The encoded State starts with a JSON object that has everything but the backlogs. Decode only that.
	head := new(State)
	return head, json.NewDecoder(io.LimitReader(conn, maxFrameBytes)).Decode(head)
}
