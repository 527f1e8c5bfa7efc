// Package ship carries the files of a pipeline from node to node, by their SHA-256 and outside the log. A Bundle is a manifest and
// the files that it names. A Store is a node's cache of them. No byte is used before its hash was checked, and no file is held in
// memory.
//
// Every node makes one Store, which does no I/O until it is used, and connects it to its mux before that runs:
//
//	store := ship.New(ship.Config{
//		Dir:   dir, // "" is the user's cache directory
//		Peers: ids, // the nodes that are alive, this one included
//		Open: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
//			return m.Open(ctx, id, addrOf(id), mux.KindShip)
//		},
//	})
//	m.Handle(mux.KindShip, func(ctx context.Context, _ mux.Peer, c net.Conn) { store.Handle(ctx, c) })
//
// A caller that stays calls Pack and Store.Offer, and watches Bundle.Err. A caller that leaves sends Bundle.WriteWithout to a node's
// Store.Import, and nodes call Store.Pin for as long as the pipeline exists. A node that runs a role calls Store.Fetch.
//
// Fetch and Keep start goroutines that ask the peers, and wait for them. DESIGN.md has the formats and the locks.
package ship

import (
	"errors"
	"fmt"
)

// ErrRejected matches the errors that no retry mends: a bad name or manifest, a file that has changed, a bundle above the bound of the
// cache. Each is one sentence for the user. After any other error, a later try may succeed.
var ErrRejected = errors.New("the files cannot be shipped")

type refusal string

func (r refusal) Error() string        { return string(r) }
func (r refusal) Is(target error) bool { return target == ErrRejected }

func refuse(format string, args ...any) error { return refusal(fmt.Sprintf(format, args...)) }
