// Package stream moves records from role to role, and carries their acks back. It is the data path of weir.
//
// Each role on a node has an [Inlet], which holds all links that lead to the role, and an [Outlet], which holds all
// links that lead away from it. A link has two ends, a [Sender] and a [Receiver], connected by one flow-controlled byte
// stream that the caller opens. The package opens no connections and knows nothing about the cluster. Only a lossy edge
// ever drops records (edge_lossy.go).
//
// # The path of a record
//
// A record travels through these calls, where ⇒ crosses a link:
//
//	Reader.Next → Source.readLoop → Outlet.emit → Sender.writeLoop
//	 ⇒ Receiver.readLoop → Inlet.takeBatch → Handler.Handle → Emitter.Emit → Outlet.emit → Sender.writeLoop
//	 ⇒ … → Sink.Write
//
// Its ack comes back through these:
//
//	Inlet.finishBatch → ackBatch.release → Receiver.ack → Receiver.writeAckLoop
//	 ⇒ Sender.handleAck → ackBatch.release → Receiver.ack → Receiver.writeAckLoop
//	 ⇒ … → Source.ack → Reader.Done
//
// A sender retains each record until the downstream node has acked it. When a link closes, [Outlet.Serve] returns, and
// the link's unacked records move to the other links of its edge: Outlet.removeSender → plainEdge.handleLinkClosed →
// plainEdge.sendQueued. A record that a handler rejects goes to another node, immediately or after a backoff. A record
// that fails too often becomes a dead letter. If dead letters have no destination, the run stops.
//
// # Routing
//
// Each edge has a kind (edge.go), which selects the link for a record: Outlet.emit → edgeKind.emitRecord →
// Sender.sendNew. On a plain edge, any node may receive any record (edge_plain.go). On a keyed edge, each record goes
// to the node that owns its slot, the hash bucket of its key (edge_keyed.go). That node handles the records of each key
// in order (inlet_keyed.go).
//
// An assembling role waits for records that belong together (assemble.go). A merge receives all parts of a fork in one
// call (assemble_merge.go), and an ordered role receives all records in the order in which their tap read them
// (assemble_order.go). An inlet has an intake strategy for each of these cases (inlet_intake.go).
//
// A role can be reconfigured while it runs: [Outlet.Revise] replaces its edges, and [Inlet.Pause] and [Source.Pause]
// stop it from taking or reading records.
//
// # Backpressure
//
// There is no unbounded queue. Three limits bound what a node holds:
//
//  1. A receiver reads its next batch only when handlers have taken all records of the previous one, so the flow
//     control window of the stream fills up.
//  2. A sender has credit for a limited number of records that no handler has taken yet (inlet_credit.go).
//  3. The unacked records of a sender must fit into a window, measured in records and in bytes, and into the node's
//     [Budget].
//
// When one of the limits is reached, Emit blocks, and eventually the tap waits.
//
// # Work stealing
//
// On a plain edge, work stealing moves work from slow nodes to idle ones. Each inlet reports when it is backlogged or
// idle (steal.go), and the linkBalancer of each Sender decides what to move (steal_balancer.go). It recalls records
// that no handler has taken, and Sender.reassignRecalled sends them to other links. A record that a handler has already
// taken stays with its owner (steal_owner.go). A helper node can process some of its lines, or speculatively repeat
// slow work, and return the outputs (steal_helper.go). The balancers relay both directions. Only the owner emits and
// acks.
//
// # Node health
//
// Health tracking keeps records away from a node that fails or hangs while its peers work. It needs no quorum. Each
// receiver reports its health stats (health_stats.go), and edgeHealth compares the nodes of an edge (health_edge.go).
// The linkHealth of each Sender acts on the result (health_link.go): an unhealthy node receives single records as
// probes until one succeeds, and the link to a hung node is closed. A failed record remembers where it failed, and gets
// back the attempts that it used on an ejected node (health_retry.go), including its last one (health_last_attempt.go).
// Only the cluster can move keys, so a keyed edge requests that through the OnHealth callback of its [OutletConfig].
//
// # The output journal
//
// A record can be delivered again after a crash or a restart. For a slow role, such as one that calls a model,
// repeating the call is expensive and may give a different result. An inlet therefore measures its calls
// (slowrole_cost.go), and while they are slow it stores their outputs in an output journal, keyed by record ID:
//
//	Inlet.beginCall → Inlet.runCall → Inlet.replayFromJournal (hit: emit the stored outputs)
//	                                → Batch.callHandlerJournaled (miss: call the handler, store its outputs)
//
// Replayed outputs have the same IDs as the originals, so sinks drop them as duplicates. The caller provides the
// journal through [Inlet.WatchCalls]. [Inlet.Halt] lets a slow role finish and journal its calls in flight without
// starting new ones, so that a stopped run resumes without repeating a call (slowrole_halt.go).
//
// # Repeated calls
//
// [Inlet.Repeats] counts the calls to a program or an endpoint that a role repeats (slowrole_repeats.go). A node that
// discards a result, because the record is retried or a helper was faster, counts those calls exactly. A lost node
// reports nothing, so the records that it may have processed are flagged as redelivered, and all calls for them count.
// That gives an upper bound. To cover the loss of a tap, each source publishes its high-water mark, the first sequence
// number that it has not sent (source_high_water.go).
//
// # Deduplication and lineage
//
// Delivery is at least once, and sinks drop the duplicates. A source record is a record that a tap has read, and the
// low-water mark of a source is the sequence number below which all its records are acked. A sink drops a record whose
// source record is below that mark, or whose ID is in its dedup set (dedup_set.go).
//
// IDs are not enough if a handler produces different outputs on a retry. Each record therefore also carries a lineage
// (dedup_lineage.go): a hash of its source record, a hash of the fork branches that it took, and a weight. The weights
// of a record's outputs add up to the weight of the record, and a source record has weight 0. When the weights at a
// sink add up to 0, the sink has one complete result for that source record, and drops any later one (dedup_result.go).
//
// # Files
//
// The prefix of a file name gives its topic. A file that is named after the topic alone, such as inlet.go, has its main
// type.
//
//	ack_         ack counting for each input, and sets of sequence numbers
//	assemble_    merges and ordered roles: sequence paths, groups, tombstones, replay of forks
//	breaker_     the circuit breaker of a role that calls a program or an endpoint
//	deadletter_  dead letters for records and for single lines
//	debug_       hooks for the simulator, and sampling of an edge's records
//	dedup_       the dedup set of a sink, and lineage
//	edge_        the kinds of outbound edges, and records that wait for a link
//	handler_     the Handler API, batches and emitters
//	health_      detection and ejection of unhealthy nodes
//	inlet_       the receiving side of a role: intake, handler loops, credit, rate limit, deadline, references to files
//	journal_     the output journal of slow roles
//	link_        the two ends of a link: frames, windows, compression, liveness
//	memory_      the memory budget, buffers and spilling to disk
//	outlet_      the sending side of a role
//	pause_       pausing a source, and waiting for records in flight
//	quarantine_  finding records that crash nodes
//	record_      records, their IDs, and the errors that handlers return
//	retry_       nacks and backoff
//	sink_        the Sink API, and the handler that writes to a sink
//	slowrole_    detecting and halting slow roles, and counting repeated calls
//	source_      reading one partition of a tap, and its low-water and high-water marks
//	stats_       counters and utilization
//	steal_       work stealing
//	tap_         the Tap API and its optional interfaces
//
// # Goroutines
//
//   - [Outlet.Serve] runs the writer and the ack reader of a link, and [Inlet.Serve] runs its reader and ack writer.
//     Each runs one more goroutine, which interrupts blocked reads and writes. Across a network, a further goroutine
//     writes the compressed parts of batches.
//   - [Inlet.Run] runs the handler loops. It starts them when there is work, up to the role's capacity. A loop that
//     holds back a failure is replaced. If the handler takes records in bulk, all but a few idle loops exit.
//   - [Source.Run] runs one goroutine that reads, one that sends low-water marks, and one that writes ack receipts.
//     If its [SourceConfig] has an OnHighWater callback, a further goroutine publishes high-water marks.
//
// Each of these functions returns only after its goroutines have exited.
//
// # Lock order
//
// A goroutine that holds a lock may acquire those to its right in the same row, and no others:
//
//	watchdog.mu → Batch.mu → Outlet.mu → heldBuffers.mu → Budget.mu
//	watchdog.mu → Batch.mu → Outlet.mu → heldBuffers.mu → spillStore.mu
//	Inlet.mu → heldBuffers.mu → Budget.mu
//	Inlet.mu → heldBuffers.mu → spillStore.mu
//	Inlet.mu → Receiver.mu → Source.mu
//	Inlet.mu → Receiver.mu → receiptFile.mu
//	Inlet.mu → Batch.mu
//	Inlet.mu → assemblyGroup.mu
//	Inlet.mu → utilizationMeter.mu
//	Inlet.mu → healthTracker.mu
//	Inlet.mu → highWaters.mu
//	watchdog.mu → Batch.mu → Outlet.mu → highWaters.mu
//	sinkBuffer.mu → SinkHandler.mu
//	sinkBuffer.mu → Batch.mu → Outlet.mu → heldBuffers.mu → Budget.mu
//	sinkBuffer.mu → Receiver.mu → Source.mu
//	sinkBuffer.mu → Receiver.mu → receiptFile.mu
//	sinkBuffer.mu → assemblyGroup.mu
//	sinkBuffer.mu → utilizationMeter.mu
//	sinkBuffer.mu → spillStore.mu
//	sinkBuffer.mu → writeTimer.mu
//	sinkBuffer.mu → journalingEmitter.mu
//	watchdog.mu → Batch.mu → Outlet.mu → trackerCleanups.mu
//	sinkBuffer.mu → trackerCleanups.mu
//	Inlet.mu → trackerCleanups.mu
//	pauseGate.mu
//
// The mutex of an outlet protects all of its senders, so that Emit takes a single lock. The mutex of an inlet protects
// all of its receivers. No lock is held while waiting for a peer or a handler, with one exception: the mutex of a
// sinkBuffer is held while its sink waits for the store. These callbacks run under locks: Claim of an [InletConfig],
// OnHealth of an [OutletConfig], and the [Hooks] of the simulator.
package stream
