package check

// Property is one of weir's guarantees that the simulator checks, with the results of checking it in one run.
type Property struct {
	Rule       string `json:"rule"`    // the property's code, such as I1
	Promise    string `json:"promise"` // the guarantee, as a sentence
	Checks     uint64 `json:"checks"`  // 0 if the run had no occasion to check it
	Unit       string `json:"unit"`    // what Checks counts: a noun whose plural adds an s
	Violations int    `json:"violations"`
}

// propertySpecs lists every property: its code, the unit in which its checks are counted, and its description. A code is
// only an identifier for reports, and its letter and number have no further meaning. The descriptions appear in reports
// too, and are terse, so comments spell out the less obvious ones.
var propertySpecs = []struct{ code, unit, description string }{
	{"I1", "ack", "a record is acked to its tap when all its sinks have it durably, or when it is a dead letter"},
	// A sink has only records that descend from a tap's records along the edges of the graph. Its file has no duplicates
	// within a generation.
	{"I2", "output", "a sink has only records that a tap read, by paths of the graph; its file has each once a generation"},
	{"I3", "mark", "a low-water mark never falls and never passes a record that is not acked"},
	{"I4", "send", "a link carries no more records than its receiver granted, and without gaps"},
	// Once a link has been reopened, its receiver ignores the earlier openings. It also rejects the records that were read
	// under an older claim than the newest one that it has seen.
	{"I5", "link", "a receiver reads the newest generation of a link alone, and rejects records of older claims"},
	{"I6", "ack", "a sender keeps a record until its receiver has acked it"},
	// Credit never leaks, and a receiver never grants more than its limit.
	{"I7", "grant", "no credit is lost, and none is granted beyond the limit"},
	// The unacked records that a node's senders retain stay within the node's memory budget.
	{"I8", "peak", "a node buffers no more bytes than its memory limit"},
	{"I9", "attempt", "no record has more attempts than allowed, and only one that keeps failing becomes a dead letter"},
	// Each Raft term has at most one leader, and all nodes have the same state at the same log index.
	{"I11", "state", "each term has one leader, and each log index has one state"},
	// In each epoch, both ends of a link agree that the link exists.
	{"I12", "layout", "both ends of a link follow the same layout of an epoch"},
	{"I13", "record", "after the last fault all records are read and acked within a bounded time"},
	// No two nodes follow different Raft logs.
	{"I14", "state", "all nodes follow one log"},
	// A sink's dedup set is no larger than the number of unacked records.
	{"I15", "sample", "a sink remembers no more records than were not acked"},
	{"I16", "record", "without faults few records are sent again"},
	{"I17", "record", "sinks get the records of a key in the order in which the tap read them"},
	// In a whole-input role, all records with the same key go to the same node.
	{"I18", "record", "one node of a whole role gets all records of a key"},
	{"I19", "record", "a role that keeps order gets the records in the order in which the tap read them"},
	{"I20", "record", "a merge gets all parts of one fork, and in the order of the branches"},
	{"I21", "edge", "a lossy edge counts each record that it drops"},
	// At the end of a run no node retains any record, not even one that came from a tap that has died.
	{"I22", "run", "in the end no node buffers a record, not even one of a tap that has died"},
	{"I23", "letter", "a replay brings each dead letter to its role, and only once"},
	// A second run does not read the records again that an earlier run has read.
	{"I24", "read", "a later run reads no record of an earlier one"},
	{"I25", "period", "the throughput recovers while a fault lasts, as far as the scenario expects"},
	{"I26", "state", "an ephemeral node never votes"},
	{"I32", "sample", "records keep being acked while no fault is active, also on slow disks and long paths"},
	{"I35", "letter", "a replay that reports success has delivered all dead letters"},
	{"I37", "call", "without faults no process stays free for 2 s while a record of its role waits anywhere"},
	{"F3", "link", "links to a dead node end soon"},
	// A poison record crashes only a few nodes.
	{"F24", "death", "a record that crashes its node takes down only a few nodes"},
	{"A6", "pause", "a paused role takes no records"},
	// A role that requires a tag runs only on the nodes that have that tag.
	{"A25", "record", "only nodes with a role's tag work for it"},
}

// countCheckIf counts one check of the property with the given code, if the property applies.
func (r *checkedRun) countCheckIf(code string, applies bool) {
	if applies {
		r.checkCounts[code]++
	}
}

// properties returns all properties with their counts for this run.
func (r *checkedRun) properties() []Property {
	all := make([]Property, len(propertySpecs))
	for i, p := range propertySpecs {
		all[i] = Property{Rule: p.code, Promise: p.description, Checks: r.checkCounts[p.code], Unit: p.unit, Violations: r.violationCounts[p.code]}
	}
	return all
}
