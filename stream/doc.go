// Package stream defines the code that runs in a pipeline, and what that code receives.
//
// A Go program implements up to three interfaces, and passes them to package weir, which runs them. Each has a runnable
// example:
//
//   - A [Handler] transforms records.
//   - A [Tap] reads records from outside the pipeline.
//   - A [Sink] writes records to the outside.
//
// # Handlers
//
// [Each] makes a Handler from a function that receives one [Record], and emits any number of outputs:
//
//	upper := stream.Each(func(ctx context.Context, r stream.Record, out stream.Emitter) error {
//		return out.Emit(ctx, stream.Out{Body: bytes.ToUpper(r.Body)})
//	})
//
// Implement Handler itself to receive a [Batch] of records in one call. Several goroutines call a handler concurrently,
// and a record is valid only until its call returns. Emit blocks while the next role cannot keep up, and eventually
// the tap waits, so no queue grows without a bound.
//
// # Taps
//
// A Tap divides its input into partitions, and opens a [Reader] for each. The reader returns each record with a
// [Position]. weir stores the position up to which all records have reached their sinks, and resumes there after a crash.
//
// # Sinks
//
// A record is acked when the Write of its Sink has returned nil. Delivery is at least once, but each record has a
// deterministic [ID], and weir drops those that the sink has already written. To extend that across its own restarts, a sink
// stores [Seen] atomically with the records. A [BufferedSink] collects many writes before it stores them.
//
// # Errors
//
// A plain error uses one of a record's attempts, and after the last one the record becomes a dead letter. Wrap the error
// to choose otherwise:
//
//   - [Retry] waits and tries again, without using an attempt.
//   - [Poison] makes a dead letter immediately.
//   - A [ConfigError] stops the run.
//
// # The data path
//
// This package only states the contract. The packages below it move the records, and no handler, tap or sink needs them.
// Package weir/stream/datapath has their map.
package stream
