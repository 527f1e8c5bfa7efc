package check

import "sort"

// dedupPageSize is the number of records that a sink evicts from its dedup set at a time (stream/internal/dedup).
const dedupPageSize = 64

// dedupChecker checks that the dedup set of a sink stays bounded. In order to drop duplicates, a sink remembers the
// source records whose results it has written. It evicts them once they are below the source's low-water mark, in pages
// of dedupPageSize. Apart from one partial page, the set may therefore hold no more records than were unacked when the
// tap read the newest of them. Violations are reported under the property's code, "I15".
//
// The bound holds during faults too, because links keep marks and records in order. By the time a sink gets a record,
// it has received every mark that was sent before the record was read. Only the newest generation of a source is
// checked, because the marks of older ones are not forwarded.
type dedupChecker struct {
	run           *checkedRun
	latestReaders map[nodePartition]*sourceReader // the latest reader of each partition on each node
	readers       map[sourceGeneration][]*sourceReader
	newestGen     map[uint64]uint64 // by source ID
}

// sourceGeneration identifies a generation of a source, within which records have unique sequence numbers.
type sourceGeneration struct{ source, gen uint64 }

// sourceReader tracks a source from the time it starts reading until it is restarted. Several readers may share a
// generation, and read the same record.
type sourceReader struct {
	partition string
	nextSeq   uint64 // sequence number of the record that is read next
	marks     []sentMark
}

// sentMark is a low-water mark, with the sequence number that was next to be read when the mark was sent.
type sentMark struct{ nextSeq, lowWater uint64 }

func newDedupChecker(run *checkedRun) *dedupChecker {
	return &dedupChecker{
		run: run, latestReaders: make(map[nodePartition]*sourceReader), readers: make(map[sourceGeneration][]*sourceReader), newestGen: make(map[uint64]uint64),
	}
}

func (c *dedupChecker) observe(e *Event) {
	// Event has generic fields, whose meaning depends on its kind. In the events about a source, Record is the source's ID,
	// N its generation, Text its partition, and M a sequence number.
	gen, key := sourceGeneration{e.Record, e.N}, nodePartition{e.Node, e.Text}
	switch e.Kind {
	case EventSource: // a source starts reading, at sequence number M
		rd := &sourceReader{partition: e.Text, nextSeq: e.M, marks: []sentMark{{e.M, 0}}} // no mark has been sent yet
		c.latestReaders[key] = rd
		c.readers[gen] = append(c.readers[gen], rd)
		c.newestGen[e.Record] = e.N
	case EventRead:
		if rd := c.latestReaders[key]; rd != nil {
			rd.nextSeq++
		}
	case EventLowWater: // the source sends the mark M
		if rd := c.latestReaders[key]; rd != nil {
			rd.marks = append(rd.marks, sentMark{rd.nextSeq, e.M})
		}
	case EventSeen: // a sink reports the size of its dedup set
		// The bound relies on the order of marks and records. It does not apply downstream of a lossy edge, where records may
		// arrive late.
		if c.newestGen[e.Record] == e.N && !c.run.expect.receivesLate(e.Node) {
			c.checkSize(e, c.readers[gen])
		}
	}
}

// checkSize checks a sink's report e about its dedup set. e.Roots is the number of source records in the set, and e.M-1
// is the sequence number of the newest. That record may have come from any of the readers, so the one with the lowest
// mark sets the bound.
func (c *dedupChecker) checkSize(e *Event, readers []*sourceReader) {
	low, partition := e.M, ""
	for _, rd := range readers {
		if e.M > rd.nextSeq || e.M <= rd.marks[0].nextSeq {
			continue // this reader did not read the newest record
		}
		if l := rd.lowWaterAt(e.M - 1); l < low {
			low, partition = l, rd.partition
		}
	}
	c.run.countCheckIf("I15", partition != "")
	if limit := e.M - low + dedupPageSize - 1; partition != "" && uint64(e.Roots) > limit {
		c.run.report("I15", e.At, nodeFilter(e), "%s remembers %d roots of %s: %d were not acked when it read the newest of them",
			e.Node, e.Roots, partition, e.M-low)
	}
}

// lowWaterAt returns a mark that had certainly been sent to all nodes before record seq was read. The latest mark at
// that time may not have gone out on every link yet, so lowWaterAt returns the one before it.
func (rd *sourceReader) lowWaterAt(seq uint64) uint64 {
	n := sort.Search(len(rd.marks), func(i int) bool { return rd.marks[i].nextSeq > seq })
	return rd.marks[max(n-2, 0)].lowWater
}
