package tier

import (
	"flag"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// FreshSeeds returns n random seeds in the soak tier, and none elsewhere. WEIR_SEED=N gives that one seed instead.
func FreshSeeds(t testing.TB, n int) []uint64 {
	t.Helper()
	if Running != Soak {
		return nil
	}
	if text := os.Getenv("WEIR_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("WEIR_SEED is %q, which is not a seed", text)
		}
		return []uint64{seed}
	}
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = rand.Uint64N(1e12)
	}
	t.Logf("fresh seeds: %d (WEIR_SEED=N runs one again)", seeds)
	return seeds
}

// SeedRapid gives the property-based tests of a package a fixed seed. In the soak tier they draw ten times as many
// cases from a random seed, which a failure prints. Call it in init, so that the flags of rapid still count.
func SeedRapid() {
	name, value := "rapid.seed", "1"
	if Running == Soak {
		name, value = "rapid.checks", "1000"
	}
	if err := flag.Set(name, value); err != nil {
		panic(err) // the package does not import rapid
	}
}
