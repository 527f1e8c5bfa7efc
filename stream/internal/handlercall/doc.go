// Package handlercall takes the results of one call of a handler: its outputs, its nacks and its dead letters. It is what the
// handler reaches through stream.Batch and stream.Emitter. When a call starts, and what a failed record does next, is up to the inlet.
//
//   - A [Batch] has the records of the call, with one [Emitter] for each.
//   - An emitter gives each output its ID, lineage and sequence path, and passes it to the role's send.Outlet. For work stealing, it
//     captures the outputs instead.
//   - The [DeadLetterWriter] of the [Role] stores the dead letters of records, and of single lines.
//   - A [Watchdog] notices a call that makes no progress.
//
// Each output and each dead letter holds a reference on its input's ack tracker, so the input is acked only after all of them.
package handlercall
