//go:build exactsim

package exact

import (
	"os"
	"runtime"
)

// Enabled reports whether this program has the edited runtime.
const Enabled = true

// Seed determines the next run in virtual time, whatever ran before it. IsBusy must be false.
func Seed(seed uint64) {
	// Two collections empty every sync.Pool.
	runtime.GC()
	runtime.GC()
	runtime.ExactSeed(seed, os.Getenv("WEIR_SIM_TRACE") != "")
}

// IsBusy reports whether a run in virtual time has not ended. The edited runtime supports only one at a time.
func IsBusy() bool { return runtime.ExactInBubble() }
