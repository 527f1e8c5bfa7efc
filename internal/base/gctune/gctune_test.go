package gctune

import (
	"os"
	"os/exec"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"
)

func TestTargetGCPercent(t *testing.T) {
	for _, c := range []struct{ liveMiB, scannedMiB, want uint64 }{{0, 0, 100}, {20, 2, 100}, {96, 2, 25}, {900, 2, 20}, {900, 900, 100}} {
		if got := targetGCPercent(c.liveMiB<<20, c.scannedMiB<<20, busyHeadroomBytes); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestHeadroomFollowsTheRateOfAllocation(t *testing.T) {
	for elapsed, wantMiB := range map[time.Duration]uint64{0: 24, time.Second / 10: 24, time.Second / 2: 12, time.Hour: 8} {
		if got := headroomFor(60<<20, elapsed); got != wantMiB<<20 {
			t.Errorf("60 MiB in %v: got %d bytes, want %d MiB", elapsed, got, wantMiB)
		}
	}
}

// Records that await their acks contain no pointers either, so heap growth must be limited on every node, and not only
// on nodes with state.
func TestPointerFreeHeapDoesNotDouble(t *testing.T) {
	const childEnv = "WEIR_TEST_HEAP"
	if os.Getenv(childEnv) == "" { // Use a child process, because LimitHeapGrowth affects a process permanently.
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), childEnv+"=1", "GOGC=")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	DelayFirstCycle()
	records := make([]byte, 4*busyHeadroomBytes)
	setting := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	for range 1000 {
		runtime.GC()
		if metrics.Read(setting); setting[0].Value.Uint64() <= 25 {
			runtime.KeepAlive(records)
			return
		}
	}
	t.Fatalf("the collector's setting is still %d", setting[0].Value.Uint64())
}
