// Package journal saves a slow role from repeating expensive calls. It stores the outputs of each call under the ID of the input,
// until the tap's checkpoint has passed that record. If the record is delivered again, it emits the stored outputs instead of
// calling the handler. This package calls that a replay; it is unrelated to dead letters.
//
//  1. [Journal.Attach] decides whether a call uses the journal.
//  2. [Call.Replay] emits the outputs of the records that the journal has. A [Lookup] may have searched for them in advance.
//  3. [Call.CallAndStore] calls the handler for the others, and stores their outputs.
//
// For a block that is processed in chunks of lines, the journal stores each [Chunk] separately. Replayed outputs get the same IDs
// as the originals, so sinks drop them as duplicates. The storage itself is a responsecache.Journal.
package journal
