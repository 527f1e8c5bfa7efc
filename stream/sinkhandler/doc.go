// Package sinkhandler turns a stream.Sink into the handler of a role, which writes each record once.
// Programs that use weir do not need this package.
//
// Delivery is at least once, so a record may arrive again after a crash or a lost link. For each batch, the [Handler]:
//
//  1. Drops the records whose IDs are in its dedup set, which it has loaded from the sink.
//  2. Passes the others to the sink's Write, with the update of that set, for the sink to store atomically.
//  3. Repeats the Write while the destination is unavailable. If the sink rejects a record, it finds that one by bisection.
//
// An ID counts only after its Write has succeeded, and is forgotten when its tap's low-water mark has passed it.
//
// A stream.BufferedSink stores many Writes together, so their acks are withheld until its Flush (buffered.go). A stateful step
// also receives its input as a sink (step.go).
package sinkhandler
