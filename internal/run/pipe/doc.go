// Package pipe implements `weir pipe`. It runs the commands of a shell pipeline, and produces byte for byte the output
// that a shell would. Commands that process each line independently run in parallel, on blocks of input lines.
//
// The pipeline becomes a chain of steps, each of which is either parallel or a command that runs once:
//
//	stdin ──> parallel ──pipe──> once ──pipe──> parallel ──> stdout
//
// A parallel step has three parts. Its sink writes the outputs in the order of the blocks:
//
//	tap ──blocks of lines──> commands, run concurrently ──chunks of output──> sink
//
// On a cluster, a parallel step is a weir pipeline whose tap and sink are in this process. Otherwise localExecutor
// connects the same three parts directly, without a node.
package pipe
