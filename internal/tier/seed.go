package tier

import (
	"flag"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// seedText is the value of WEIR_SEED. The variable is removed, since a weir that a test starts would take it for --seed.
var seedText = takeVariable("WEIR_SEED")

func takeVariable(name string) string {
	defer os.Unsetenv(name)
	return os.Getenv(name)
}

// givenSeed returns the seed in WEIR_SEED, if there is one.
func givenSeed(t testing.TB) (seed uint64, ok bool) {
	t.Helper()
	if seedText == "" {
		return 0, false
	}
	seed, err := strconv.ParseUint(seedText, 10, 64)
	if err != nil {
		t.Fatalf("WEIR_SEED is %q, which is not a seed", seedText)
	}
	return seed, true
}

// Share returns the generated cases to run. In the e2e tier, WEIR_SEED selects one in every n, so that n consecutive
// seeds cover them all; make ci-full sets it from the commit. Without it, and in other tiers, all cases run.
func Share[Case any](t testing.TB, n int, cases []Case) []Case {
	t.Helper()
	seed, ok := givenSeed(t)
	if !ok || Running != E2E {
		return cases
	}
	share := everyNth(cases, n, seed)
	t.Logf("WEIR_SEED=%d selects %d of %d cases", seed, len(share), len(cases))
	return share
}

func everyNth[Case any](cases []Case, n int, seed uint64) (share []Case) {
	for i := int(seed % uint64(n)); i < len(cases); i += n {
		share = append(share, cases[i])
	}
	return share
}

// Range returns count numbers from first on, such as the seeds of a test's cases.
func Range(first, count uint64) []uint64 {
	numbers := make([]uint64, count)
	for i := range numbers {
		numbers[i] = first + uint64(i)
	}
	return numbers
}

// FreshSeeds returns n random seeds if the soak tier is running, and none otherwise. A tier is a set of tests that run
// together, and the soak tier is the long one of `make soak`. To reproduce a failure, set WEIR_SEED=N, which makes N the
// only seed.
func FreshSeeds(t testing.TB, n int) []uint64 {
	t.Helper()
	if Running != Soak { // Running is the tier that this test binary was built for.
		return nil
	}
	if seed, ok := givenSeed(t); ok {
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
