// Package assembly holds the records of a merge or an ordered role until all that belong together have arrived.
//
// A merge waits for the outputs of all branches for one forked record, and releases them as one record (merge.go). An ordered role
// releases records in the order in which their tap read them (order.go). Either collects the records that belong together in a
// [Group]. Each has a sequence path, and a group is complete when those paths leave no gap, so neither the graph nor a count is
// needed. A role that has no output for a record sends a tombstone, which fills the gap.
//
// All parts of a group are acked together, once everything that was made from them is acked. If a branch fails, a merge can store
// the other parts, so that a replay of the dead letter completes it (replay.go).
//
// The [Assembler] is a state machine with no lock, goroutine or clock of its own. It releases records to an [Output].
package assembly
