package peers

import (
	"context"
	"errors"
	"net"

	"weir/node/api"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// followersMax is how many clients may follow logs or records through one node. It leaves room for replays, and for the calls of
	// clients that have just gone.
	followersMax = mux.LastingMax * 2 / 3
	// lastingAnswersMax is how many lasting calls a node answers at once: the followers of eight nodes.
	lastingAnswersMax = 8 * followersMax
)

// lasting names the calls that last as long as a client watches. They have connections and limits of their own at both ends, so that no
// other call is refused or waits because of them.
var lasting = map[string]bool{"logs": true, "peek": true, "end": true, "dead/replay": true}

// open opens the stream of a call.
func (ps *Peers) open(ctx context.Context, to topology.NodeID, name string) (net.Conn, error) {
	if !lasting[name] {
		return ps.cfg.Mux.Open(ctx, to, ps.cfg.AddrOf(to), mux.KindCall)
	}
	c, err := ps.cfg.Mux.OpenLasting(ctx, to, ps.cfg.AddrOf(to))
	if errors.Is(err, mux.ErrTooManyCalls) {
		err = tooManyCalls(to)
	}
	return c, err
}

func tooManyCalls(id topology.NodeID) error {
	return api.Unavailable.Errorf("node %s has too many calls at once: try again", id)
}
