package tier

import (
	"flag"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// FreshSeeds returns n random seeds if the soak tier is running, and none otherwise. A tier is a set of tests that run
// together, and the soak tier is the long one of `make soak`. To reproduce a failure, set WEIR_SEED=N, which makes N the
// only seed.
func FreshSeeds(t testing.TB, n int) []uint64 {
	t.Helper()
	if Running != Soak { // Running is the tier that this test binary was built for.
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

// SeedRapid sets the flags of pgregory.net/rapid, the library for property-based tests, so that a package's tests use a
// fixed seed. In the soak tier they instead generate ten times as many cases from a random seed, which is printed on
// failure. Call it from init: the command line is parsed later, and so can still override these flags.
func SeedRapid() {
	name, value := "rapid.seed", "1"
	if Running == Soak {
		name, value = "rapid.checks", "1000"
	}
	if err := flag.Set(name, value); err != nil {
		panic(err) // the calling package does not import rapid
	}
}
