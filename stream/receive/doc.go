// Package receive is the receiving side of the data path: it queues the records of a role's links, calls the role's handler, and
// settles each record. Package datapath has the overview. Programs that use weir do not need this package.
//
// An [Inlet] serves one role on one node, and has a [Receiver] for each link. A record passes these stages:
//
//  1. The receiver reads it into the inlet's queue (link_receiver.go).
//  2. A handler loop takes it into a batch, which returns credit to the sender (inlet_loop.go). Package admission decides when.
//     The inlet's intake decides in which order: that of arrival, by key, or as package assembly releases it (inlet_intake.go).
//  3. The loop calls the handler (call.go). Package handlercall passes the outputs to the role's send.Outlet.
//  4. The record is acked once its outputs are. If it has failed, it is retried or becomes a dead letter (inlet_settle.go).
//
// # Work stealing
//
// Without work stealing, a run would end with one slow node working through its queue while the others are idle. The nodes of a
// role have no links to each other, so an inlet only reports to its senders: that it has a backlog, that it is idle, and how fast
// it is (steal.go). The senders decide what moves, as package send explains. Keyed records never move, and neither do those of
// a sink, a merge or an ordered role.
//
// A record that no handler has taken simply goes back to its sender, on a recall. To keep records in that state, an inlet grants
// little credit, and gives its handler only what it can start (steal_intake.go).
//
// A record that a handler has taken stays with that node, its owner. Other nodes can still help with it:
//
//  1. The owner splits a slow block into chunks of lines, of about 100 ms each, and runs them on its own processes
//     (steal_chunk.go). The role's [datapath.Sharing] says whether its blocks may be split.
//  2. On behalf of an idle node, the sender asks the owner for a chunk that has not started, and relays it. If the role allows
//     speculation, it may also get one that has been running for too long.
//  3. The helper calls its own handler, but captures the outputs instead of emitting them (steal_helper.go). The sender relays
//     them back.
//  4. The owner emits the outputs of all chunks in their original order (steal_owner.go).
//
// Only the owner ever emits, acks or makes a dead letter. Outputs therefore have the same IDs as without stealing, and if two nodes
// finish the same chunk, the owner keeps the first result without any coordination. If a helper fails or dies, its chunk is free
// for the owner or another helper. If the owner dies, its sender redelivers the entire record.
//
// # Node health and suspects
//
// Senders also decide whether a node is unhealthy, and whether a record crashes nodes. The inlet supplies the evidence: the
// results of its calls (health_stats.go), and which suspect record a handler has at the moment (inlet_suspects.go).
package receive
