// Package ship distributes the files of a pipeline between nodes. Files are addressed by their SHA-256 hash, and
// are transferred outside the Raft log. A Bundle is a manifest together with the files that it lists, and a Store
// is a node's cache of bundles. No byte is used before its hash has been verified, and no file is held in memory.
//
// Every node creates one Store, which does no I/O until it is used. The node registers the Store with its QUIC
// transport, the mux.Mux m below, before it starts that transport:
//
//	store := ship.New(ship.Config{
//		Dir:   dir, // "" selects the user's cache directory
//		Peers: ids, // the live nodes, including this one
//		Open: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
//			return m.Open(ctx, id, peerAddr(id), mux.KindShip)
//		},
//	})
//	m.Handle(mux.KindShip, func(ctx context.Context, _ mux.Peer, c net.Conn) { store.Handle(ctx, c) })
//
// The command that starts a pipeline builds a Bundle from the user's files with Pack, and then has two options:
//
//   - If the command keeps running as a node while the pipeline runs, it calls Store.Offer, which serves the original
//     files to the other nodes. Bundle.Err then reports if a file was edited before a node could get it.
//   - If the command exits, it first uploads the output of Bundle.WriteUpload to a node's Store.Import. Nodes then call
//     Store.Pin, which keeps the files in their caches, for as long as the pipeline exists.
//
// A node that runs a role calls Store.Fetch to get a working copy of the files.
//
// Fetch and Pin query the peers concurrently, and leave no goroutines running when they return. DESIGN.md describes the
// formats and the locks.
package ship
