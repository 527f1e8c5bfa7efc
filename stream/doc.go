// Package stream moves records from role to role, and their acks back. This is what weir is for.
//
// A role on a node has an [Inlet], which is all links that lead to the role, and an [Outlet], which is all links that
// lead on. A link has two ends, a [Sender] and a [Receiver]. Between them is one stream of bytes with flow control,
// which the caller opens. The package opens no connection and knows no cluster. Only a lossy edge drops records (edge_lossy.go).
//
// One record goes this way:
//
//	Reader.Next → Source.read → Outlet.emit → Sender.write
//	        ⇒ Receiver.read → Inlet.take → Handler.Handle → Emitter.Emit → Outlet.emit → Sender.write
//	        ⇒ … → Sink.Write
//
// and its ack comes back:
//
//	Inlet.finish → ackBatch.done → Receiver.ack → Receiver.writeAcks
//	        ⇒ Sender.acked → ackBatch.done → Receiver.ack → Receiver.writeAcks
//	        ⇒ … → Source.ack → Reader.Done
//
// A sender keeps a record until the node behind it has acked the record. When a link ends, [Outlet.Serve] returns, and
// the link's un-acked records go to the other links of its edge: Outlet.disconnect → plainEdge.senderEnded →
// plainEdge.sendWaiting. A record that a handler refused goes to another node, at once or after a pause. A record that failed too
// often is a dead letter. Where nobody keeps dead letters, the run stops.
//
// Each edge has a kind (edge.go), which picks the link for a record: Outlet.emit → edgeKind.emitRecord → Sender.push. On a plain edge
// any node may get any record (edge_plain.go).
//
// An edge may have a key: then each record goes to the node that owns its slot (edge_keyed.go), which handles the records of a key
// in their order (slots.go). A role may also gather (gather.go): it gets the parts of a fork together (merge.go), or all records in
// the order of their tap (order.go). An inlet has an intake for each of these cases (intake.go).
//
// Work stealing moves work from slow nodes to idle ones on a plain edge. Each inlet says when it is behind or idle (share.go), and
// the linkBalancer of each Sender decides (balance.go). It recalls records that no handler has taken, and Sender.reassign gives them to
// other links. What a handler has taken can only be lent: the owner keeps the record (loan.go), and a helper works on some of its lines,
// or repeats slow work, and returns the outputs (errand.go). The balancers relay both ways. Only the owner emits and acks.
//
// Health keeps records from a node that fails or hangs while its peers work. It needs no quorum. Each receiver reports its vitals
// (health_vitals.go), and edgeHealth compares the nodes of an edge (health_edge.go). The linkHealth of each Sender acts on the verdict
// (health_link.go): a sick node gets single records as probes until one succeeds, and the link to a node that hangs is ended.
// A failed record remembers where it failed, and loses no attempt to a node that is taken out (health_retry.go), not even its last
// (health_last.go). Only the cluster can move keys, so a keyed edge asks for that through OnHealth of its [OutletConfig].
//
// A role may change while it works: [Outlet.Revise] gives it other edges, [Inlet.Pause] and [Source.Pause] stop what it
// takes or reads.
//
// There are no queues. Three limits bound what a node holds. A receiver reads its next batch when all records of the last
// one are taken, so the stream's own window fills. A sender has credit for a number of records that no handler has taken
// (credit.go). And its un-acked records have a window, counted in records and in bytes, within the node's [Budget]. When
// one of the limits is reached, Emit blocks, and so the tap waits.
//
// Goroutines: [Outlet.Serve] runs the writer and the ack reader of a link, [Inlet.Serve] the reader and the ack writer.
// Each has one more, which ends blocked reads and writes. Across a network, another one writes the compressed parts.
// [Inlet.Run] runs the handler loops, at most the role's capacity, started when there is work for them. One that holds a failure is replaced.
// Where records come in groups, all but a few idle ones end.
// [Source.Run] runs one that reads, one that sends low-water marks, and one that writes receipts.
// Each of these functions returns when its goroutines have ended.
//
// Locks: a goroutine that holds one may take those behind it in the same row, and no others:
//
//	watchdog.mu → Batch.mu → Outlet.mu → stash.mu → Budget.mu
//	watchdog.mu → Batch.mu → Outlet.mu → stash.mu → spill.mu
//	Inlet.mu → stash.mu → Budget.mu
//	Inlet.mu → stash.mu → spill.mu
//	Inlet.mu → Receiver.mu → Source.mu
//	Inlet.mu → Receiver.mu → receipts.mu
//	Inlet.mu → Batch.mu
//	Inlet.mu → group.mu
//	Inlet.mu → meter.mu
//	Inlet.mu → vitals.mu
//	Inlet.mu → highWaters.mu
//	watchdog.mu → Batch.mu → Outlet.mu → highWaters.mu
//	buffer.mu → SinkHandler.mu
//	buffer.mu → Batch.mu → Outlet.mu → stash.mu → Budget.mu
//	buffer.mu → Receiver.mu → Source.mu
//	buffer.mu → Receiver.mu → receipts.mu
//	buffer.mu → group.mu
//	buffer.mu → meter.mu
//	buffer.mu → spill.mu
//	buffer.mu → writeClock.mu
//	buffer.mu → tape.mu
//	gate.mu
//
// An outlet's mu guards all of its senders, so that Emit takes one lock. An inlet's mu guards all of its receivers. No
// lock is held during anything that waits for a peer or a handler, but a buffer's mu while its sink waits for the store.
// These callbacks run under locks: Claim of an [InletConfig], OnHealth of an [OutletConfig], and the [Hooks] of the simulator.
package stream
