// Package tier divides tests into tiers by the time and tools that they need. Only tests import it.
//
//	go test ./...  the default tier: pure tests, virtual time, fixed seeds and a few smoke tests of the CLI; needs
//	               only Go and a shell
//	make gate      the README's examples, the checks of the source, the stored data of the oldest and the last release,
//	               and one crash test for each connector
//	make e2e       real clusters under all faults, the remaining CLI tests and examples of the manual, and a browser
//	make soak      random seeds, chaos tests, injected bugs, rolling upgrades
//	make figures   benchmarks: every time or memory figure that the manual states, printed beside its target
//
// A build tag with the tier's name selects it, by setting the variable Running. A test that does not call In belongs to
// the default tier. All tests compile under each of these tags, so a single run of a linter sees them all.
package tier

import (
	"cmp"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// Tier names a set of tests that run together. It is an alias, because the script .ci/tier sets Running with the linker
// flag -X, which works only on a plain string.
type Tier = string

// The tiers, named by their build tags.
const (
	Default Tier = "default"
	Gate    Tier = "gate"
	E2E     Tier = "e2e"
	Soak    Tier = "soak"
	Figures Tier = "figures"
)

// In skips the test unless one of the given tiers is running.
// Call In directly in the test function, on a single line: the script .ci/tier finds a tier's tests by that line.
func In(t testing.TB, tiers ...Tier) {
	t.Helper()
	requireCallInTest(t, "In")
	if !slices.Contains(tiers, Running) {
		t.Skipf("runs in another tier: make %s", tiers[0])
	}
}

// Slow skips a test of the default tier under -short, which the README's test command uses. Call it in any test that
// takes about half a second or more. "make quick" runs these tests for a changed package, and "make ci-full" for all.
// The script .ci/tier finds them by the call, as with In.
func Slow(t testing.TB) {
	t.Helper()
	requireCallInTest(t, "Slow")
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}

// requireCallInTest fails the test unless the test function itself has called the given function of this package.
func requireCallInTest(t testing.TB, function string) {
	t.Helper()
	test, _, _ := strings.Cut(t.Name(), "/")
	if pc, _, _, _ := runtime.Caller(2); !strings.Contains(runtime.FuncForPC(pc).Name()+".", "."+test+".") {
		t.Fatalf("call tier.%s in %s itself, or no tier will find it", function, test)
	}
}

// Size returns large in the tiers that have time for it, soak and figures, and small in the others.
func Size[T any](small, large T) T {
	if Running == Soak || Running == Figures {
		return large
	}
	return small
}

// Need stops a test, as Missing does, unless all of the programs are on the PATH.
func Need(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			Missing(t, program)
		}
	}
}

// Missing stops a test because a tool is not installed. It fails the test if the environment variable CI is set, and
// skips it otherwise.
func Missing(t testing.TB, tool string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("%s is not installed", tool)
	}
	t.Skipf("%s is not installed", tool)
}

// AtMost logs a measurement beside its upper target. A missed target fails the test only in the figures tier, the only
// one that has the machine to itself.
func AtMost[T cmp.Ordered](t testing.TB, name string, got, target T) {
	t.Helper()
	reportMeasurement(t, got <= target, name, got, "at most", target)
}

// AtLeast is like AtMost, for a lower target.
func AtLeast[T cmp.Ordered](t testing.TB, name string, got, target T) {
	t.Helper()
	reportMeasurement(t, got >= target, name, got, "at least", target)
}

func reportMeasurement(t testing.TB, met bool, name string, got any, bound string, target any) {
	t.Helper()
	if met || Running != Figures {
		t.Logf("figure: %s: %v (target: %s %v)", name, got, bound, target)
		return
	}
	t.Errorf("figure: %s: %v (MISSED: %s %v)", name, got, bound, target)
}
