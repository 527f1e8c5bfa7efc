// Package tier sorts tests by what they need. Only tests import it.
//
//	go test ./...   pure tests, virtual time, fixed seeds, a few smoke scripts: Go and a shell. -short skips the slow ones.
//	make gate       the default tier, the README's examples, all stored data, one kill for each connector
//	make e2e        real clusters under all faults, the other scripts and docs, a browser
//	make soak       random seeds, mayhem, planted bugs, rolling upgrades
//	make figures    every promise about time or memory, printed beside its target
//
// A build tag of the same name selects the tier. A test without a call of In is in the default tier.
// All tests compile under every one of these tags, so one run of a checker sees them all.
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

// Tier is a set of tests that run together. It is an alias, since the linker can only set a plain string.
type Tier = string

// The tiers, by their build tags.
const (
	Default Tier = "default"
	Gate    Tier = "gate"
	E2E     Tier = "e2e"
	Soak    Tier = "soak"
	Figures Tier = "figures"
)

// In skips the test unless one of the tiers is running. The gate tier includes the default one.
// Call In in the test function itself, on one line: .ci/tier finds the tests of a tier by that line.
func In(t testing.TB, tiers ...Tier) {
	t.Helper()
	test, _, _ := strings.Cut(t.Name(), "/")
	if pc, _, _, _ := runtime.Caller(1); !strings.Contains(runtime.FuncForPC(pc).Name()+".", "."+test+".") {
		t.Fatalf("call tier.In in %s itself, or no tier will find it", test)
	}
	included := slices.Contains(tiers, Running) || Running == Gate && slices.Contains(tiers, Default)
	if !included {
		t.Skipf("runs in another tier: make %s", tiers[0])
	}
}

// Slow skips a test of the default tier under -short, which the README's test command has. Call it in a test that takes about half a
// second or more. The gate tier runs these tests.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}

// Size is small, but large in the tiers that have time for it: soak and figures.
func Size[T any](small, large T) T {
	if Running == Soak || Running == Figures {
		return large
	}
	return small
}

// Need ends a test for which a program is not on the PATH, as Missing does.
func Need(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			Missing(t, program)
		}
	}
}

// Missing ends a test for lack of a tool. It fails where the variable CI is set, and skips elsewhere.
func Missing(t testing.TB, tool string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("%s is not installed", tool)
	}
	t.Skipf("%s is not installed", tool)
}

// AtMost reports a measurement beside its target. Only make figures fails on a miss, since it has the machine to itself.
func AtMost[T cmp.Ordered](t testing.TB, what string, got, target T) {
	t.Helper()
	report(t, got <= target, what, got, "at most", target)
}

// AtLeast is AtMost for a lower bound.
func AtLeast[T cmp.Ordered](t testing.TB, what string, got, target T) {
	t.Helper()
	report(t, got >= target, what, got, "at least", target)
}

func report(t testing.TB, met bool, what string, got any, bound string, target any) {
	t.Helper()
	if met || Running != Figures {
		t.Logf("figure: %s: %v (target: %s %v)", what, got, bound, target)
		return
	}
	t.Errorf("figure: %s: %v (MISSED: %s %v)", what, got, bound, target)
}
