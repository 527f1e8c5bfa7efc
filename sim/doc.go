// Package sim, which programs that use weir do not need, runs many real nodes in one process, on a simulated network and in virtual time. A
// scenario or a seed says which faults happen. Afterwards the history of the run shows whether all promises were kept.
//
//	text ── ParseScenario ──> Scenario ── Run ──> Result: timeline, history, violations
//	                                      │
//	      director ── kills, cuts, stalls ┤   the nodes and their work ──> check.History ── check.Check
//	        cluster: real nodes ── fault.Port ── fault.Network ── faults
//
// This package reads scenarios, and runs the cluster. Three others belong to it: fault simulates the network and the
// disks, load makes the records and the roles that handle them, and check keeps the history and has the rules.
//
// A seed fixes the secret, the records, the faults and the fate of the k-th packet from a to b. It does not fix Go's
// scheduler: two runs of a seed have the same faults at the same times, but not the same order of events.
//
// The simulator opens no sockets. Its only files are the data dirs of nodes with disks, in a temporary folder.
//
// Goroutines: Run starts one for the run in virtual time (bubble.go), and watches that this time goes on. That goroutine
// carries out the steps (director.go). It starts one for the network and one for each node (cluster.go). All have ended
// when Run returns. Only if virtual time stands still, they cannot be ended.
package sim
