package consensus

import (
	"encoding/json"
	"io"
	"net"

	"weir/consensus/internal/wire"
	"weir/consensus/state"
)

// Peek fetches another node's replicated State once, without joining the cluster. The result omits the job backlogs.
//
// Observers follow the Raft log by sending a watch request, to which a node responds with its State and then with every
// change. Peek sends the same request, but reads only the first response. conn must be a new stream to the other node's
// handler for these requests, and the caller closes it. Peek returns nil if that node has no log, or a log that requires
// a newer release of weir.
func Peek(conn net.Conn) (*state.State, error) {
	if err := wire.WriteFrame(conn, newWatchRequest(new(state.State))); err != nil {
		return nil, err
	}
	// The response frame either contains the State, or gives in StateBytes the size of a State that is sent after it.
	var f watchFrame
	if err := wire.ReadFrame(conn, wire.MaxFrameBytes, &f); err != nil || f.StateBytes == 0 {
		return f.State, err
	}
	// The encoded State starts with a JSON object that has everything but the backlogs. Decode only that.
	partialState := new(state.State)
	return partialState, json.NewDecoder(io.LimitReader(conn, wire.MaxFrameBytes)).Decode(partialState)
}
