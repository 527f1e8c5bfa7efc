// Package pipe implements `weir pipe`. It runs the commands of a shell pipeline, and produces byte for byte the output
// that a shell would. Commands that process each line independently run in parallel, on blocks of input lines.
//
// The pipeline becomes a chain of steps (cmdchain.Step, not a built-in role). Each is either parallel, or a single
// command that runs once over all its input:
//
//	stdin ──> parallel ──pipe──> single ──pipe──> parallel ──> stdout
//
// A parallel step has three components. Its sink writes the outputs in the order of the blocks:
//
//	tap ──blocks of lines──> commands, run concurrently ──chunks of output──> sink
//
// On a cluster, a parallel step is a weir pipeline whose tap and sink are in this process. Otherwise localExecutor
// connects the same three components directly, without a node.
package pipe
