package check

import (
	"math/big"
	"time"

	"weir/topology"
)

// lowWaterChecker checks the low-water marks of sources in the history of a simulated run. A source reads one partition
// of a tap and gives its records sequence numbers. Its low-water mark tells downstream nodes that all records below the
// mark are acked. Within one generation of a source, the mark must never fall and never pass an unacked record.
//
// The string that the checker passes with each violation is the code of that property.
type lowWaterChecker struct {
	run           *checkedRun
	partitionAcks map[nodePartition]*acksSinceOpen // by node and partition: the acks since the tap last opened that partition
	sources       map[sourceKey]*sourceState
	// pending holds marks until time advances, because an ack with the same timestamp may follow the mark in the
	// history.
	pending []pendingMark
}

// pendingMark is an EventLowWater together with the source that reported it. The source is looked up immediately,
// because a tap can restart the same generation at the same instant, which replaces the entry in the map of sources.
type pendingMark struct {
	Event
	source *sourceState
}

// nodePartition identifies a partition as read by one node.
type nodePartition struct {
	node      topology.NodeID
	partition string
}

// acksSinceOpen tracks the acks that a tap has received since it opened a partition. Acks name a record by its
// record number, which is fixed for the run. Marks use sequence numbers instead, which the source assigns.
type acksSinceOpen struct {
	firstRecord uint64  // number of the record at which the tap started
	acked       big.Int // a bit for each record, counted from firstRecord
	ackedPrefix uint64  // how many records, counted from firstRecord, are acked without a gap
}

// sourceKey identifies a generation of a source on one node. The node is part of the key because two nodes may read the
// same partition for a short time while it moves between them.
type sourceKey struct {
	node        topology.NodeID
	source, gen uint64
}

// sourceState tracks one generation of a source.
type sourceState struct {
	partition string
	acks      *acksSinceOpen
	firstSeq  uint64 // the sequence number that the source gives to acks.firstRecord
	mark      uint64 // the last low-water mark
}

func newLowWaterChecker(run *checkedRun) *lowWaterChecker {
	return &lowWaterChecker{run: run, partitionAcks: make(map[nodePartition]*acksSinceOpen), sources: make(map[sourceKey]*sourceState)}
}

// observe processes the next event of the history. In all the events that matter here, Text is the name of the
// partition. The meaning of the fields Record, N and M depends on the kind of event.
func (c *lowWaterChecker) observe(e *Event) {
	if len(c.pending) > 0 && c.pending[0].At < e.At {
		c.checkPending()
	}
	switch e.Kind {
	case EventOpened: // the tap has opened the partition at record number Record
		c.partitionAcks[nodePartition{e.Node, e.Text}] = &acksSinceOpen{firstRecord: e.Record}
	case EventAcked: // the record with number Record is acked
		// Ignore late acks for records that were read before the partition was reopened at a later record.
		if a := c.partitionAcks[nodePartition{e.Node, e.Text}]; a != nil && e.Record >= a.firstRecord {
			a.acked.SetBit(&a.acked, int(e.Record-a.firstRecord), 1)
			for a.acked.Bit(int(a.ackedPrefix)) == 1 {
				a.ackedPrefix++
			}
		}
	case EventSource: // the source whose ID is in Record starts generation N, at sequence number M
		c.sources[sourceKey{e.Node, e.Record, e.N}] = &sourceState{partition: e.Text,
			acks: c.partitionAcks[nodePartition{e.Node, e.Text}], firstSeq: e.M}
	case EventLowWater: // the source whose ID is in Record reports mark M for generation N
		c.pending = append(c.pending, pendingMark{*e, c.sources[sourceKey{e.Node, e.Record, e.N}]})
	}
}

// checkPending checks the pending marks against the acks observed so far.
func (c *lowWaterChecker) checkPending() {
	for i := range c.pending {
		e := &c.pending[i]
		s := e.source
		if s == nil || s.acks == nil {
			continue
		}
		c.run.checkCounts["I3"]++
		firstUnacked := s.acks.firstRecord + s.acks.ackedPrefix
		switch {
		case e.M < s.mark:
			c.run.report("I3", e.At, eventFilter{}, "the mark of %s fell from %d to %d", s.partition, s.mark, e.M)
		case e.M > s.firstSeq+s.acks.ackedPrefix:
			c.run.report("I3", e.At, recordFilter(firstUnacked), "the mark of %s is %d, and record %s is not acked", s.partition, e.M, recordName(firstUnacked))
		}
		s.mark = e.M
	}
	c.pending = c.pending[:0]
}

func (c *lowWaterChecker) finish(time.Duration) { c.checkPending() }
