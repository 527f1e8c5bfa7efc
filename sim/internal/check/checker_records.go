package check

import (
	"slices"
	"time"

	"weir/topology"
)

// recordChecker examines the events of a simulated run. It follows each source record from the tap to the files of the
// sinks, and checks weir's end-to-end guarantees:
//
//   - A record is acked only when all its outputs, or dead letters in their place, are durable.
//   - Sinks hold only records that a tap has read, and hold each once per generation.
//   - A tap never resumes past an unacked record, and a later run does not reread input.
//   - After the last fault, all records are acked in time, and no node still holds any.
//   - A merge gets the right parts.
//   - If a role requires a node tag, only nodes with that tag work for it.
//
// Each guarantee has a short code, a letter and a number, which appears below as a string. Checks are counted
// (checkCounts, countCheckIf), and violations reported, under that code. run.expect describes the simulated pipeline.
//
// The paths that a record can take through the graph form a tree, an Outcome. A leaf is the ID of one path's end: an
// output in a sink, or a dead letter. An "opening" is one time that a tap opens a partition, which it does again after a
// restart, for example. The openings of a partition are numbered from 1.
//
// All kinds of event share the same fields. In a tap's events, Text is the partition and N the number of the opening. In
// a role's events, Text is the role. Record is the record's number: its partition's index and, in the low RecordBits
// bits, its offset.
type recordChecker struct {
	run        *checkedRun
	faults     *faultTracker
	partitions []*partitionState          // by partition index
	fileIDs    map[topology.NodeID]uint32 // by node: a number for its sink's file, from 1
	gens       map[nodePartition]uint64   // the current generation of each source
	heldAtEnd  []*Event                   // an event for each node that still holds records at the end of the run
	runEnd     *Event                     // the event that ends the run, once it is observed
	logOfNode  map[topology.NodeID]uint64 // the number of the Raft log that each node follows, which grows with each recovery
}

// partitionState tracks one partition of a tap.
type partitionState struct {
	name       string
	lastOpen   *Event // the last EventOpened, or nil if another input has replaced this one
	openCount  uint64
	readAll    bool          // the last opening has reached the end of the input
	outcome    Outcome       // where each of its records must end up
	records    []recordState // by offset
	lastReadAt time.Duration
}

// recordState tracks one source record.
type recordState struct {
	leaves      []uint64     // IDs of the outputs that sinks wrote and of its dead letters, without repeats
	stored      []storedCopy // its copies in the files of sinks at the end of the run
	deadLetters []uint64     // IDs of its dead letters that nodes store at the end of the run
	// gens lists the generations that read the record. A replay of its dead letter gives it a new ID, and is listed too, by
	// a hash of that ID. Each element allows one more copy in a sink.
	gens        []uint64
	readOpening uint64 // the last opening that read it, or 0
	ackOpening  uint64 // the last opening that received its ack, or 0
	// released is set once the record is known to have passed its tap. A tap holds back the first record of a generation,
	// and reads no further, until the log has accepted that record as the identity of the input.
	released  bool
	oldestLog uint64 // the number of the oldest Raft log under which it was read
}

// storedCopy is one occurrence of a record in a sink's file.
type storedCopy struct {
	leaf   uint64
	fileID uint32
}

func newRecordChecker(run *checkedRun, faults *faultTracker) *recordChecker {
	return &recordChecker{
		run: run, faults: faults, fileIDs: make(map[topology.NodeID]uint32), gens: make(map[nodePartition]uint64),
		logOfNode: make(map[topology.NodeID]uint64),
	}
}

func (c *recordChecker) observe(e *Event) {
	switch e.Kind {
	case EventOpened:
		c.checkOpen(e)
	case EventRead:
		c.checkRead(e)
	case EventAppended: // the partition has more input for the next run
		p, _ := c.lookup(e)
		p.readAll = false
	case EventState:
		c.logOfNode[e.Node] = e.State.Index >> logIndexBits
	case EventSource: // a source starts generation N
		c.gens[nodePartition{e.Node, e.Text}] = e.N
	case EventReadAll:
		p, _ := c.lookup(e)
		p.readAll = p.readAll || e.N == p.openCount
	case EventHandled: // a handler of role Text has received the record
		_, rec := c.lookup(e)
		rec.released = true
		c.run.countCheckIf("I20", c.run.expect.Merges[e.Text])
		c.run.countCheckIf("A25", c.run.expect.Tagged[e.Text] > 0)
		// The first numTagged nodes of the role have the tag that it requires. 0 means that it requires none.
		if numTagged := c.run.expect.Tagged[e.Text]; numTagged > 0 && c.run.expect.nodeNumber(e.Text, e.Node) > numTagged {
			c.run.report("A25", e.At, recordFilter(e.Record), "%s works on record %s for %s without the tag",
				e.Node, recordName(e.Record), e.Text)
		}
	case EventSunk, EventSalvaged, EventLetter: // a sink wrote the record, or found it in its file after a restart, or a role made it a dead letter
		c.checkWrite(e)
	case EventAcked:
		c.checkAck(e)
	case EventStored: // the final scan has found the record in a sink's file
		c.checkStoredCopy(e)
	case EventBroken: // a body was corrupt, or a scan failed
		c.run.report("I2", e.At, eventFilter{}, "%s", e.Text)
	case EventParts: // a merge has received the wrong parts
		c.run.report("I20", e.At, recordFilter(e.Record), "%s was given %s", e.Node, e.Text)
	case EventLeft: // the node has N bytes of records left in memory at the end
		c.heldAtEnd = append(c.heldAtEnd, e)
	case EventOver: // the run has ended
		c.runEnd = e
	case EventKept: // a scan has found the record in a dead-letter store
		if c.runEnd != nil { // only the final scan counts: a replay may delete what earlier scans found
			_, rec := c.lookup(e)
			rec.deadLetters = append(rec.deadLetters, e.Leaf)
		}
	case EventReplayed: // the record's dead letter was replayed, and M is a hash of its new ID
		if _, rec := c.lookup(e); !slices.Contains(rec.gens, e.M) {
			rec.gens = append(rec.gens, e.M)
		}
	}
}

// checkRead records the generation that read a record. Sinks deduplicate only within a generation, so a tap with a
// read history (Expect.Ledgers) must not read a record again in another one, unless it has never released it.
func (c *recordChecker) checkRead(e *Event) {
	p, rec := c.lookup(e)
	if log := c.logOfNode[e.Node]; rec.readOpening == 0 || log < rec.oldestLog {
		rec.oldestLog = log
	}
	// The results of whole-input roles are exempt, and so are the reads that a recovery may have rolled back.
	mayBeForgotten := rec.oldestLog < c.faults.newestState.Index>>logIndexBits
	mustReadOnce := c.run.expect.Ledgers && !c.run.expect.Whole[TapOf(e.Text)] && !mayBeForgotten
	c.run.countCheckIf("I24", mustReadOnce)
	rec.readOpening, p.lastReadAt = max(rec.readOpening, e.N), e.At
	if n := e.Record & (1<<RecordBits - 1); n > 0 && p.lastOpen != nil && e.Record != p.lastOpen.Record {
		rec.released, p.records[n-1].released = true, true
	}
	gen := c.gens[nodePartition{e.Node, e.Text}]
	if slices.Contains(rec.gens, gen) {
		return
	}
	if mustReadOnce && len(rec.gens) > 0 {
		if !rec.released {
			rec.gens = []uint64{gen} // The earlier generation has sent nothing, so it excuses no duplicate either.
			return
		}
		c.run.report("I24", e.At, recordFilter(e.Record), "%s reads record %s again, in another generation", e.Node, recordName(e.Record))
	}
	rec.gens = append(rec.gens, gen)
}

// checkOpen tracks a new opening of a partition, and checks that it does not skip an unacked record. A tap that cannot
// read a record again (Expect.Live) is exempt.
func (c *recordChecker) checkOpen(e *Event) {
	i := int(e.Record >> RecordBits)
	for len(c.partitions) <= i {
		c.partitions = append(c.partitions, &partitionState{})
	}
	p := c.partitions[i]
	for _, other := range c.partitions {
		if other != p && other.name == e.Text {
			other.lastOpen = nil // another input has replaced it, so its records no longer need acks
		}
	}
	p.name, p.lastOpen = e.Text, e
	p.openCount = e.N
	p.readAll = false
	p.outcome = c.run.expect.Outcomes[TapOf(e.Text)]
	if c.run.expect.Live[TapOf(e.Text)] {
		return
	}
	first := int(e.Record & (1<<RecordBits - 1))
	for n := range min(first, len(p.records)) {
		if p.records[n].ackOpening == 0 {
			number := e.Record - uint64(first-n)
			c.run.report("I3", e.At, recordFilter(number), "%s resumes %s after record %s, which is not acked", e.Node, e.Text, recordName(number))
			break
		}
	}
}

// lookup returns the partition and the record that e is about. If the partition was never opened, it returns blank
// values, which describe a record that was never read.
func (c *recordChecker) lookup(e *Event) (*partitionState, *recordState) {
	i, n := int(e.Record>>RecordBits), int(e.Record&(1<<RecordBits-1))
	if i >= len(c.partitions) {
		return &partitionState{}, &recordState{}
	}
	p := c.partitions[i]
	for len(p.records) <= n {
		p.records = append(p.records, recordState{})
	}
	return p, &p.records[n]
}

// checkWrite checks that a written output or a dead letter stems from a record that was read, by a path of the graph.
func (c *recordChecker) checkWrite(e *Event) {
	p, rec := c.lookup(e)
	rec.released = true
	if slices.Contains(rec.leaves, e.Leaf) {
		return // a repeated write is fine; checkStoredCopy looks for duplicates in the file
	}
	rec.leaves = append(rec.leaves, e.Leaf)
	c.run.checkCounts["I2"]++
	switch {
	case rec.readOpening == 0:
		c.run.report("I2", e.At, recordFilter(e.Record), "%s has record %s, which no tap has read", e.Node, recordName(e.Record))
	case p.outcome.Find(e.Leaf) == nil:
		c.run.report("I2", e.At, recordFilter(e.Record), "%s has record %s by a path that the graph does not have", e.Node, recordName(e.Record))
	}
}

// checkAck checks that all outputs of a record are durable when its tap receives the ack.
func (c *recordChecker) checkAck(e *Event) {
	c.run.checkCounts["I1"]++
	p, rec := c.lookup(e)
	rec.ackOpening = max(rec.ackOpening, e.N)
	if rec.readOpening == 0 {
		c.run.report("I1", e.At, recordFilter(e.Record), "record %s was acked and never read", recordName(e.Record))
		return
	}
	// Missing returns the path of a required output that is not among the leaves, or "" if there is none.
	if path := p.outcome.Missing(e.Record, rec.leaves); path != "" {
		c.run.report("I1", e.At, recordFilter(e.Record), "record %s was acked to its tap before it was durable as %s", recordName(e.Record), path)
	}
}

// checkStoredCopy checks that a file holds an output at most once for each generation that read or replayed its record.
func (c *recordChecker) checkStoredCopy(e *Event) {
	p, rec := c.lookup(e)
	if c.fileIDs[e.Node] == 0 {
		c.fileIDs[e.Node] = uint32(len(c.fileIDs) + 1)
	}
	rec.stored = append(rec.stored, storedCopy{e.Leaf, c.fileIDs[e.Node]})
	n := 0
	for _, k := range rec.stored {
		if k == rec.stored[len(rec.stored)-1] {
			n++
		}
	}
	// expect.Once means that the sinks must hold no duplicates. mayRepeat exempts the paths on which no sink could recognize
	// a duplicate, as when a retry gives an output a different ID.
	if limit := max(len(rec.gens), 1); c.run.expect.Once && n > limit && !p.outcome.mayRepeat(e.Record, e.Leaf) {
		c.run.report("I2", e.At, recordFilter(e.Record), "the file of %s has record %s %d times, and it was read or replayed in %d generations",
			e.Node, recordName(e.Record), n, limit)
	}
}

// checkNoneLost checks that at the end of the run, each output of each acked record is in a sink's file or has a dead
// letter in its place.
func (c *recordChecker) checkNoneLost(runEnd *Event) {
	if runEnd == nil {
		return // the files were not scanned
	}
	for i, p := range c.partitions {
		for n := range p.records {
			rec := &p.records[n]
			if rec.ackOpening == 0 {
				continue
			}
			got := slices.Clone(rec.deadLetters)
			for _, k := range rec.stored {
				got = append(got, k.leaf)
			}
			for _, leaf := range rec.leaves {
				// runEnd.N is 0 if the dead-letter stores were not scanned at the end. In that case, trust the dead letters that were
				// reported during the run. A leaf is a dead letter if it is the Letter of its outcome.
				if o := p.outcome.Find(leaf); runEnd.N == 0 && o != nil && o.Letter == leaf {
					got = append(got, leaf)
				}
			}
			number := uint64(i)<<RecordBits | uint64(n)
			if path := p.outcome.Missing(number, got); path != "" {
				c.run.report("I1", runEnd.At, recordFilter(number), "record %s was acked and is in no sink's file as %s", recordName(number), path)
			}
		}
	}
}

// finish checks that no record was lost. It also checks that all records were read and acked within the timeout
// Expect.Settle after the last fault and the last read, provided that the tap's node is up and the roles after it
// have running nodes.
func (c *recordChecker) finish(now time.Duration) {
	c.checkNoneLost(c.runEnd)
	c.checkNoneHeld(now)
	for _, p := range c.partitions {
		first, unacked := -1, 0 // first is the offset of the first unacked record, or -1
		var read uint64
		for i := range p.records {
			rec := &p.records[i]
			if rec.readOpening > 0 {
				read++
			}
			if rec.readOpening == p.openCount && rec.ackOpening != p.openCount {
				if unacked++; first < 0 {
					first = i
				}
			}
		}
		since := max(p.lastReadAt, c.faults.changedAt)
		// The deadline does not apply while a fault or a pause is active, before the timeout has passed, if the input was
		// replaced, or if the tap's node is down.
		deadlineWaived := c.faults.isDisturbed() || now-since < c.run.expect.Settle || p.lastOpen == nil || c.faults.down[p.lastOpen.Node]
		deadlineWaived = deadlineWaived || !c.faults.hasLiveRoles(TapOf(p.name), &c.run.expect)
		allAcked := p.readAll && unacked == 0 // If so, the guarantee is met, and the check counts even before the deadline.
		if c.run.expect.Settle == 0 || deadlineWaived && !allAcked {
			continue
		}
		c.run.checkCounts["I13"] += read
		if !p.readAll {
			c.run.report("I13", now, nodeFilter(p.lastOpen), "%s has not read all of %s and reads nothing, %v after the last fault and read",
				p.lastOpen.Node, p.name, now-since)
		}
		if unacked > 0 {
			number := p.lastOpen.Record&^(1<<RecordBits-1) | uint64(first)
			c.run.report("I13", now, recordFilter(number), "%d records of %s are not acked %v after the last fault and read; the first is %s",
				unacked, p.name, now-since, recordName(number))
		}
	}
}

// checkNoneHeld checks that no node still holds a record Expect.Settle after the last fault and the last read.
func (c *recordChecker) checkNoneHeld(now time.Duration) {
	since := c.faults.changedAt
	for _, p := range c.partitions {
		since = max(since, p.lastReadAt)
	}
	tooEarly := c.faults.isDisturbed() || now-since < c.run.expect.Settle
	if c.run.expect.Settle == 0 || tooEarly && len(c.heldAtEnd) > 0 || !c.faults.hasLiveRoles("", &c.run.expect) {
		return
	}
	c.run.checkCounts["I22"]++
	for _, e := range c.heldAtEnd {
		c.run.report("I22", now, nodeFilter(e), "%s holds %d bytes of records, %v after the last fault and read", e.Node, e.N, now-since)
	}
}
