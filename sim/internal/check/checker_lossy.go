package check

import (
	"maps"
	"time"

	"weir/topology"
)

// lossyEdgeChecker checks that a lossy edge counts every record that it drops. The simulator's reports identify this
// property by the code "I21". The check covers the lossy edges that lead directly from a tap to a sink. On these the tap
// sends each record once, so the records read must equal the records acked plus the records dropped.
//
// The check covers the last process of each node, unless a partition that it has read was opened again. Its reader has then
// stopped, and a reader that stops does not report the records that it had in flight, so the counts need not add up.
type lossyEdgeChecker struct {
	run        *checkedRun
	faults     *faultTracker
	readCounts map[nodePartition]uint64 // records read by each tap on each node; the key holds the tap's name in place of a partition
	// rereads counts those of readCounts that had been acked before. A source does not send them if it has their receipts.
	rereads      map[nodePartition]uint64
	ackedRecords map[uint64]bool
	acked        map[senderEdge]uint64
	dropped      map[senderEdge]uint64
	openedBy     map[string]topology.NodeID // by partition, unless that node has restarted since
	// excused has the nodes with a reader that has stopped, and those with records in flight at the end, which I22 covers.
	excused map[topology.NodeID]bool
}

// senderEdge identifies an edge of the graph on one sending node.
type senderEdge struct {
	node topology.NodeID
	edge string
}

func newLossyEdgeChecker(run *checkedRun, faults *faultTracker) *lossyEdgeChecker {
	return &lossyEdgeChecker{
		run: run, faults: faults, readCounts: make(map[nodePartition]uint64), acked: make(map[senderEdge]uint64), dropped: make(map[senderEdge]uint64),
		openedBy: make(map[string]topology.NodeID), excused: make(map[topology.NodeID]bool),
		rereads: make(map[nodePartition]uint64), ackedRecords: make(map[uint64]bool),
	}
}

func (c *lossyEdgeChecker) observe(e *Event) {
	switch e.Kind {
	case EventOpened: // Text is the name of the partition, as in EventRead
		if previous, ok := c.openedBy[e.Text]; ok {
			c.excused[previous] = true
		}
		c.openedBy[e.Text] = e.Node
	case EventStarted:
		c.forgetProcess(e.Node)
	case EventRead:
		key := nodePartition{e.Node, TapOf(e.Text)}
		c.readCounts[key]++
		if c.ackedRecords[e.Record] {
			c.rereads[key]++
		}
	case EventAcked:
		if len(c.run.expect.Lossy) > 0 {
			c.ackedRecords[e.Record] = true
		}
	// A sender has freed the acked records with the sequence numbers [e.N, e.M). The event does not name the edge, only an
	// incarnation of the link (e.Life), so the edge is looked up in the history.
	case EventFreed:
		c.acked[senderEdge{e.Node, c.run.history.Life(e.Life).Link.Edge.String()}] += e.M - e.N
	case EventLeft:
		c.excused[e.Node] = true
	case EventDropped: // the edge named Text has dropped N records
		c.dropped[senderEdge{e.Node, e.Text}] += e.N
	}
}

// forgetProcess deletes what the previous process of a node has done.
func (c *lossyEdgeChecker) forgetProcess(id topology.NodeID) {
	isOfNode := func(key senderEdge, _ uint64) bool { return key.node == id }
	maps.DeleteFunc(c.acked, isOfNode)
	maps.DeleteFunc(c.dropped, isOfNode)
	isReadByNode := func(key nodePartition, _ uint64) bool { return key.node == id }
	maps.DeleteFunc(c.readCounts, isReadByNode)
	maps.DeleteFunc(c.rereads, isReadByNode)
	maps.DeleteFunc(c.openedBy, func(_ string, node topology.NodeID) bool { return node == id })
	delete(c.excused, id)
}

func (c *lossyEdgeChecker) finish(now time.Duration) {
	for _, edge := range c.run.expect.Lossy {
		for nodeAndTap, read := range c.readCounts {
			id := nodeAndTap.node
			key := senderEdge{id, edge.String()}
			acked, dropped := c.acked[key], c.dropped[key]
			if nodeAndTap.partition != edge.From || c.faults.down[id] || c.excused[id] {
				continue
			}
			c.run.checkCounts["I21"]++
			if sent := acked + dropped; sent > read || sent < read-c.rereads[nodeAndTap] {
				c.run.report("I21", now, eventFilter{nodes: []topology.NodeID{id}, kinds: []EventKind{EventDropped}},
					"%s read %d records; of %s %d are acked and %d dropped", id, read, edge, acked, dropped)
			}
		}
	}
}
