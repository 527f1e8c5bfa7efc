//go:build !exactsim

package exact

// Enabled reports whether this program has the edited runtime.
const Enabled = false

// Seed does nothing, because Go's own scheduler cannot be seeded.
func Seed(uint64) {}

// IsBusy returns false, because Go's own scheduler can run any number of simulations together.
func IsBusy() bool { return false }
