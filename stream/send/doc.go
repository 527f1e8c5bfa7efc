// Package send is the sending side of the data path: it decides which node gets each record, and makes sure that some node
// finishes it. Package datapath has the overview. Programs that use weir do not need this package.
//
// An [Outlet] takes the outputs of one role on one node. A [Source] feeds it from a partition of a tap, and an inlet from a
// handler. The outlet has a [Sender] for each downstream node of each edge. A sender retains a record until it is acked. If the
// link closes or the record is nacked, the record goes to another link. An edge is of one of three kinds:
//
//   - A plain edge sends a record to the least loaded node (edge_plain.go).
//   - A keyed edge sends it to the node that owns its key, and keeps the order of each key (edge_keyed.go).
//   - A lossy edge drops records instead of blocking (edge_lossy.go).
//
// If a merge or an ordered role is downstream, each record also gets a sequence path (edge_sequenced.go).
//
// The nodes of a role have no links to each other, but a sender has links to all of them. The sender therefore makes every
// decision that compares nodes, on its own and without a quorum. There are three.
//
// # Work stealing
//
// Receivers report when work has waited for 50 ms, how fast they are and, on request, when they are idle. On a plain edge, the
// sender then moves work from a backlogged node to an idle one (steal_balancer.go):
//
//  1. If the backlogged node has records that no handler has taken, the sender recalls half of them, and sends them to the idle
//     node as if for the first time.
//  2. Otherwise the sender asks it for a stolen task, which is a chunk of work that its handler has already taken. The sender
//     relays the input to the idle node, and the outputs back. Package receive explains what the two nodes do.
//  3. A node that is much slower than its peers gets no new records for a while, so that it does not hold the last one of a run.
//
// # Node health
//
// A node that fails fast is always ready for more, and would turn all records into dead letters. Receivers therefore report
// their failure rates. A node that fails while its peers succeed gets only single records as probes, and is ejected if those
// succeed elsewhere (health_edge.go). A record gets back the attempts that it has used there (health_retry.go).
//
// # Quarantine
//
// A record may be what crashed a node. The records that a dead node may have been handling are resent slowly, and then alone,
// until each has been handled or has crashed enough nodes to become a dead letter (quarantine.go).
package send
