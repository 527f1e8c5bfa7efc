// Package pipe runs commands as a shell pipeline does, to the byte. It runs those that treat each line alone in parallel.
//
//	stdin ──> Parallel ──pipe──> once ──pipe──> Parallel ──> stdout      a chain of steps
//
//	Parallel:  tap ──blocks of lines──> commands, several at once ──pieces of output──> sink, in the order of the blocks
//
// On a cluster, a Parallel step is a weir pipeline whose tap and sink are in this process. Otherwise local.go joins the same three parts
// without a node.
package pipe
