package check

import "cmp"

// KeyOf returns the key of a source record in a simulation that uses numKeys different keys.
//
// The simulator identifies each source record by a number. Its low RecordBits bits are the record's offset in its
// partition, and its high bits are the index of that partition. The key is the offset modulo numKeys.
func KeyOf(number, numKeys uint64) uint64 { return number & (1<<RecordBits - 1) % numKeys }

// orderChecker checks that records arrive in the order in which the tap read them. That is guaranteed for the records
// of one key at a sink, and for all records of one source generation at an ordered role. Reports name these two
// properties by the strings "I17" and "I19".
//
// These cases are not violations:
//
//   - A record may be delivered again at any time. Only its first arrival counts.
//   - A live tap is one that cannot read a record a second time. The records that it read before a restart are not
//     ordered relative to those that it reads afterward.
//   - A record that a dead-letter replay delivers arrives late.
//   - A record may become a dead letter and still succeed later: if its ack is lost, it is delivered again. By then the
//     role has moved on, so the record arrives late. An ordered role always allows this. A keyed edge allows it only if
//     the new attempt runs on another node, because a node remembers its own dead letters, even across a restart.
type orderChecker struct {
	run         *checkedRun
	arrived     map[recordLeaf]bool       // the outputs that have arrived at least once
	deadLetters map[uint64]*Event         // by record: its first dead letter
	mayBeLate   map[uint64]bool           // records that were replayed, or retried on another node after their dead letter
	highest     map[orderScope]recordLeaf // by scope: of the outputs that have arrived, the last in the required order
	// firstAfterRestart holds, by partition index, the first record that a live tap has read since it last started.
	firstAfterRestart map[uint64]uint64
}

// recordLeaf identifies one output of a source record. record is the number of that source record, and leaf is the ID of
// the output's path through the graph.
type recordLeaf struct{ record, leaf uint64 }

// orderScope identifies a set of records that must arrive in order. For keyed records, these are the records of a
// partition that share a key and a path (leaf). At an ordered role, they are all records of a partition's generation.
type orderScope struct {
	partition, key, leaf uint64
	role                 string
	gen                  uint64
}

func newOrderChecker(run *checkedRun) *orderChecker {
	return &orderChecker{
		run: run, arrived: make(map[recordLeaf]bool), highest: make(map[orderScope]recordLeaf), firstAfterRestart: make(map[uint64]uint64),
		deadLetters: make(map[uint64]*Event), mayBeLate: make(map[uint64]bool),
	}
}

func (c *orderChecker) observe(e *Event) {
	// e.Text is the name of a role, except in an EventOpened, which says that a tap has opened the partition of that name.
	// run.expect describes the simulated pipeline, such as which of its taps are live.
	if e.Kind == EventOpened && c.run.expect.Live[TapOf(e.Text)] {
		c.firstAfterRestart[e.Record>>RecordBits] = e.Record
	}
	deadLetter := c.deadLetters[e.Record]
	if e.Kind == EventLetter && deadLetter == nil { // the record has become a dead letter
		c.deadLetters[e.Record] = e
	}
	if e.Kind == EventReplayed || e.Kind == EventHandled && deadLetter != nil && e.Text == deadLetter.Text && e.Node != deadLetter.Node {
		c.mayBeLate[e.Record] = true
	}
	// For an ordered role, ranks maps each leaf to its place in the required order among the outputs of one source record.
	ranks, ordered := c.run.expect.Ordered[e.Text]
	current := recordLeaf{e.Record, e.Leaf}
	if e.Kind == EventSalvaged { // a restarted sink has found the record in its file
		c.arrived[current] = true
	}
	// Check the first arrival of an output at a sink (EventSunk), or at the handler of an ordered role.
	keyed := c.run.expect.Keys > 0 && !c.run.expect.AfterMerge[e.Text]
	if applies := e.Kind == EventSunk && (ordered || keyed) || e.Kind == EventHandled && ordered; !applies || c.arrived[current] {
		return
	}
	c.arrived[current] = true
	if c.mayBeLate[e.Record] || ordered && deadLetter != nil || !ordered && e.Record < c.firstAfterRestart[e.Record>>RecordBits] {
		return
	}
	scope, property, detail := orderScope{partition: e.Record >> RecordBits}, "I17", "which has the same key"
	if ordered {
		scope.role, scope.gen = e.Text, e.M // M is the source's generation
		property, detail = "I19", "which comes later"
	} else {
		scope.key, scope.leaf = KeyOf(e.Record, c.run.expect.Keys), e.Leaf
	}
	c.run.checkCounts[property]++
	highest, ok := c.highest[scope]
	if ok && cmp.Or(cmp.Compare(current.record, highest.record), cmp.Compare(ranks[current.leaf], ranks[highest.leaf])) < 0 {
		c.run.report(property, e.At, recordFilter(e.Record), "%s gets record %s after record %s, %s",
			e.Node, recordName(e.Record), recordName(highest.record), detail)
		return
	}
	c.highest[scope] = current
}

// keyOwnerChecker checks that all records of a key reach the same node of a whole-input role. Otherwise a program that
// counts by key would print two counts for one key. Reports name this property by the string "I18".
type keyOwnerChecker struct {
	run    *checkedRun
	owners map[roleKey]string // the name of the node that got the key first
}

// roleKey identifies a record key at a whole-input role.
type roleKey struct {
	role string
	key  uint64
}

func newKeyOwnerChecker(run *checkedRun) *keyOwnerChecker {
	return &keyOwnerChecker{run: run, owners: make(map[roleKey]string)}
}

func (c *keyOwnerChecker) observe(e *Event) {
	// A whole-input role, which expect.Whole lists, reports each write to its spool with the same event as a sink.
	if e.Kind != EventSunk || !c.run.expect.Whole[e.Text] || c.run.expect.Keys == 0 {
		return
	}
	c.run.checkCounts["I18"]++
	key, node := roleKey{e.Text, KeyOf(e.Record, c.run.expect.Keys)}, NameOf(e.Node)
	if c.owners[key] == "" {
		c.owners[key] = node
	}
	if owner := c.owners[key]; owner != node {
		c.run.report("I18", e.At, recordFilter(e.Record), "%s has record %s of key %d, and %s has other records of that key",
			e.Node, recordName(e.Record), key.key, owner)
	}
}
