// Package exact connects the simulator to the edited Go runtime of weir-sim, in which a seed determines the order of
// goroutines and all random numbers. In any other program the package does nothing. sim/internal/exactbuild has the edits.
package exact

// Commit is the commit from which weir-sim was built. The linker sets it.
var Commit string
