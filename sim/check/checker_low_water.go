package check

import (
	"math/big"
	"time"

	"weir/topology"
)

// lowWaterChecker checks the low-water marks of sources, which reports call property I3. A source reads one partition of
// a tap and gives its records sequence numbers. Its low-water mark tells downstream nodes that all records below the
// mark are acked. Within one generation of a source, the mark must never fall and never pass an unacked record.
//
// The checker reads the events of the history. The meaning of an Event's fields Text, Record, N and M depends on its kind.
type lowWaterChecker struct {
	run      *checkedRun
	openings map[nodePartition]*partitionOpening // by node and partition: the acks since the tap last opened that partition
	sources  map[sourceKey]*sourceState
	// pending holds marks until time advances, because an ack with the same timestamp may follow the mark in the
	// history.
	pending []pendingMark
}

// pendingMark is an EventLowWater together with the source that reported it. The source is looked up immediately,
// because a tap can restart the same generation at the same instant.
type pendingMark struct {
	Event
	source *sourceState
}

// nodePartition identifies a partition as read by one node.
type nodePartition struct {
	node      topology.NodeID
	partition string
}

// partitionOpening tracks the acks that a tap has received since it opened a partition. Acks name a record by its
// record number, which is fixed for the run. Marks use sequence numbers instead, which the source assigns.
type partitionOpening struct {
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
	opening   *partitionOpening
	firstSeq  uint64 // the sequence number that the source gives to opening.firstRecord
	mark      uint64 // the last low-water mark
}

func newLowWaterChecker(run *checkedRun) *lowWaterChecker {
	return &lowWaterChecker{run: run, openings: make(map[nodePartition]*partitionOpening), sources: make(map[sourceKey]*sourceState)}
}

func (c *lowWaterChecker) observe(e *Event) {
	if len(c.pending) > 0 && c.pending[0].At < e.At {
		c.checkPending()
	}
	switch e.Kind {
	case EventOpened: // Text is the name of the partition, as in the other events
		c.openings[nodePartition{e.Node, e.Text}] = &partitionOpening{firstRecord: e.Record}
	case EventAcked:
		if o := c.openings[nodePartition{e.Node, e.Text}]; o != nil && e.Record >= o.firstRecord { // an earlier opening may still get acks
			o.acked.SetBit(&o.acked, int(e.Record-o.firstRecord), 1)
			for o.acked.Bit(int(o.ackedPrefix)) == 1 {
				o.ackedPrefix++
			}
		}
	case EventSource: // the source whose ID is in Record starts generation N, at sequence number M
		c.sources[sourceKey{e.Node, e.Record, e.N}] = &sourceState{partition: e.Text,
			opening: c.openings[nodePartition{e.Node, e.Text}], firstSeq: e.M}
	case EventLowWater: // the same fields, except that M is the mark
		c.pending = append(c.pending, pendingMark{*e, c.sources[sourceKey{e.Node, e.Record, e.N}]})
	}
}

// checkPending checks the pending marks against the acks observed so far.
func (c *lowWaterChecker) checkPending() {
	for i := range c.pending {
		e := &c.pending[i]
		s := e.source
		if s == nil || s.opening == nil {
			continue
		}
		c.run.checkCounts["I3"]++
		firstUnacked := s.opening.firstRecord + s.opening.ackedPrefix
		switch {
		case e.M < s.mark:
			c.run.report("I3", e.At, eventFilter{}, "the mark of %s fell from %d to %d", s.partition, s.mark, e.M)
		case e.M > s.firstSeq+s.opening.ackedPrefix:
			c.run.report("I3", e.At, recordFilter(firstUnacked), "the mark of %s is %d, and record %s is not acked", s.partition, e.M, recordName(firstUnacked))
		}
		s.mark = e.M
	}
	c.pending = c.pending[:0]
}

func (c *lowWaterChecker) finish(time.Duration) { c.checkPending() }
