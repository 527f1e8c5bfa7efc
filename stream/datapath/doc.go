// Package datapath has what both ends of a link share: a link's identity ([Hello]), a node's memory limit ([Budget]), the
// simulator's [Hooks], and the plain values with which a node configures and measures a role.
// Programs that use weir do not need this package.
//
// # The data path
//
// The data path moves records from a tap, through the handlers of roles, to sinks, and moves acks back. On each of its nodes, a
// role has a receive.Inlet for the links that lead to it, and a send.Outlet for those that lead away. A link joins one outlet
// to one inlet, over a byte stream that the node opens, so the data path knows nothing about the cluster:
//
//	Reader → send.Source → send.Outlet ⇒ receive.Inlet → Handler → send.Outlet ⇒ receive.Inlet → sinkhandler.Handler → Sink
//
// A record is acked when everything that was made from it is acked, and its sender retains it until then. Each package imports
// only those below it:
//
//	receive                 queues records, calls the handler, and settles each record; offers work to other nodes
//	sinkhandler             the handler of a sink: drops duplicates, and retries writes
//	internal/journal        stores the outputs of slow calls, and replays them
//	internal/handlercall    takes a call's outputs, nacks and dead letters
//	internal/admission      decides whether a call may start: pause, halt, rate limit, breaker
//	internal/assembly       holds the records of a merge or an ordered role until they are complete
//	send                    reads taps, selects links, retains and resends records; finds bad nodes and records
//	datapath                this package
//	internal/link, wire     the protocol of a link with its backpressure, and its frames
//	stream                  the contract with handlers, taps and sinks
//
// The file stream/DESIGN.md lists the smaller packages, follows a record through the code, and has the lock order.
package datapath
