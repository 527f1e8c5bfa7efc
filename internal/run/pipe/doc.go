// Package pipe runs commands as a shell pipeline does, to the byte. It runs those that treat each line alone in parallel.
//
//	stdin ──> Parallel ──pipe──> once ──pipe──> Parallel ──> stdout      a chain of steps
//
//	Parallel:  tap ──blocks of lines──> commands, several at once ──pieces of output──> sink, in the order of the blocks
//
// A Parallel step is a weir pipeline with a node of its own in this process. That node runs the commands too, unless a cluster does.
package pipe
