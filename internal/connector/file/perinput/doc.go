// Package perinput implements {input} in the name of a file sink: one output file for each file that a tap reads.
//
// The problem: an output should appear only when it is complete, but a sink cannot tell that from its records. The roles in
// between may drop any record, strip its headers, or deliver it late. Only the tap knows where a file begins, and from its acks,
// when none of that file's records is still on the way. A header would be lost in programs, and an end marker would need the
// cooperation of every role.
//
// The tap and its sinks are on one machine, so they share a log (inputLog) for each generation, that is, each pass of the tap:
//
//  1. The tap logs "begin" with the sequence number of a file's first record (Generation.BeginFile). Every record's ID has the
//     sequence number of its source record, so the log assigns each row to its file.
//  2. A sink appends the rows to a hidden staged file for that input, syncs that, the log and its manifest, and acks them.
//  3. The tap logs "end" when it has read the file, and "ack" when all its records are acked. It then wakes the sinks.
//  4. Each sink renames its staged file into place, and stores the output and the input in the file table (package filetable).
//     It logs "finish", and wakes the tap.
//  5. When all files are finished, the tap retires the log (Generation.Finish). A retired log only says from which file a dead
//     letter descends (Origins).
//
// The invariant: a file is done only if the table has its content, and an output of that version for each sink. An output gets
// there only after it was published, and is published only after all its rows were acked. After a crash, the log lets the tap
// resume its unfinished files under the same record IDs, and the sinks repeat step 4, which is idempotent. Retiring a log early is
// always safe: the unfinished files are read again from their start, and their staged rows are discarded.
//
// Under weir run, the tap and the sinks wake each other by a call (participant). Under weir up they can be separate processes. A
// side then polls the log, for as long as the other is not in its process.
//
// An ack does not say whether a record has become a dead letter. A result that would replace rows is therefore withheld under a
// hidden name, and the run publishes it once the dead letters are known (PublishWithheld).
//
// Tap is for the reader of files, and OpenSink for the file connector. The other functions are for a run whose nodes are stopped.
// Package plan decides which pipelines may use {input}.
package perinput
