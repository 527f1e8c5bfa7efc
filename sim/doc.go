// Package sim tests weir under faults. It runs many real nodes in one process, on a simulated network and in virtual
// time. A scenario, written by hand or generated from a seed, says which faults happen and when. Afterwards the
// recorded history of the run is checked against weir's guarantees. Programs that use weir do not need this package.
//
//	text ── ParseScenario ──> Scenario ── Run ──> Result: timeline, history, violations
//	                                      │
//	  scenarioDriver ── injects faults ───┤   the nodes and their work ──> check.History ── check.Check
//	     simCluster: real nodes ── fault.Port ── fault.Network ── faults
//
// This package parses scenarios and runs the cluster. It relies mainly on three packages below internal: fault simulates the network and
// the disks, load generates the records and the roles that handle them, and check records the history and verifies it.
//
// A seed determines the cluster's secret, the records, the faults, and what happens to the k-th packet from node a to
// node b. It does not control Go's scheduler, so two runs with one seed have the same faults at the same times, but not
// the same order of events. The exception is weir-sim, whose edited runtime replays a run exactly (internal/exactbuild).
//
// The simulator opens no sockets. Its only files are the nodes' data directories, which are in a temporary directory.
//
// Run starts one goroutine for the run in virtual time (internal/virtualtime), and watches that this time advances. That
// goroutine executes the steps (driver.go), and starts one goroutine for the network and one for each node
// (cluster.go). All of them have exited when Run returns, unless virtual time has stalled: then they cannot be stopped.
package sim
