// Package mux multiplexes all network traffic of a node over a single UDP socket, under a single identity. It
// provides QUIC streams, and raw (non-QUIC) packets for gossip. The package deals only with peers and stream kinds;
// the content of a stream belongs to other packages. It never retries on behalf of its caller, never queues a
// stream, and has no plaintext mode. Programs that use weir do not need this package.
//
//	            Open(id, addr, kind)                     Send(b, addr)
//	                  │                                       │
//	┌─ weir-ctl/1 ────┴── raft, gossip, watch, heartbeats     │  0x01 version b
//	├─ weir-data/1 ────── links, 64 per connection            │
//	└──────────────┬──────────────────────────────────────────┘
//	        quic.Transport ── one net.PacketConn ── the network
//	               │
//	        Handle(kind, h): h(ctx, peer, conn)          HandlePacket(h): h(b, from)
//
// The left side shows the two classes of QUIC connection, control and data, under their ALPN names. A watch stream brings
// the committed Raft entries to an observer. Gossip uses streams as well as raw packets. The right side shows a raw
// packet: the byte 0x01, a version byte, and the payload b.
//
// The first stream of a connection carries a HELLO message and its response, and the connection is not used until
// the response has arrived (hello.go). Every later stream starts with one byte, its Kind. Both ends open streams
// on a connection. Two nodes may have several connections of a class, which are numbered, so the table of connections
// is keyed by node ID, class and that number (conn_table.go).
//
// Callers address nodes by ID, and the Mux chooses the path (dial_paths.go). Where UDP does not connect two nodes, a second
// quic.Transport sends their packets through a relay or an ssh session (relay.go). DESIGN.md has the reasons.
//
// The cluster secret can be rotated while connections are open. secret_set.go covers new connections, and
// secret_proof.go covers those that are already open.
//
// Unread data must never delay a heartbeat. All streams of a QUIC connection share its flow control window, so
// control traffic and data use separate connections, and each connection's window is large enough for all of its
// streams at their maximum. RPC calls between nodes also use the control connection. They must not exhaust its
// streams, so they overflow to additional connections (calls.go).
//
// Mux.Run waits for all of these goroutines:
//
//   - the two accept loops, the packet reader and the packet handler;
//   - one per connection, which accepts its streams;
//   - one per accepted stream, which runs the handler;
//   - those of the tunnels and routes;
//   - one per dial, and one per draining connection.
//
// Mux.Beat, which exchanges heartbeats with a node, starts two goroutines of its own and waits for them. The goroutines
// of quic-go exit with their connection or with the transport.
package mux
