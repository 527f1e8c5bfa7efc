// Package whole provides a role that must see all its input before its output is complete, as sort and wc do. The role
// consists of a sink, which stores the input, and a tap, which emits the result. Its function runs again if its node dies
// before the result is complete. The example "wholeInput" in package node shows how to run it.
package whole

import (
	"weir/internal/whole"
	"weir/stream"
)

// Config configures New. Node, which is the name of the node, and one of Run and Print are required.
//
//   - Run gets the input and the result as files. Print gets an io.Reader and an io.Writer instead.
//   - Dir holds the inputs and results. If it is empty, they are temporary.
//   - Every, if not 0, runs the function over the records of each period, aligned to Zone (default UTC).
//   - Attempts is how many failures fail the role, and Backoff is the delay between them.
//   - Tap configures how a result is split into records.
//   - Pure declares that the function has no effect besides its output, so that it may start before its input is complete.
//   - Log may be nil, which discards the log.
//
// Only weir sets Exact, Beside, Format, Reads, Replaces, Accumulates, RejectsReplays and Disk.
type Config = whole.Config

// Run is the type func(ctx context.Context, stdin, stdout *os.File) error. An error that is a stream.Retry uses no attempt.
type Run = whole.Run

// New returns the two halves of the role.
func New(cfg Config) (stream.WholeTap, stream.Sink, error) { return whole.New(cfg) }
