package filerun

import (
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
)

func TestCPUProgressPostponesTheDeadline(t *testing.T) {
	for name, tc := range map[string]struct {
		cpuTime  func(elapsed time.Duration) time.Duration
		idleFrom time.Duration
	}{
		"only timers":  {func(d time.Duration) time.Duration { return d / 1000 }, 0},
		"hangs later":  {func(d time.Duration) time.Duration { return min(d, 2*time.Hour) }, 2 * time.Hour},
		"endless loop": {func(d time.Duration) time.Duration { return d }, maxBusyTime},
	} {
		synctest.Test(t, func(t *testing.T) {
			startedAt, stalled := time.Now(), make(chan struct{})
			cpu := NewCPUProgress(func() (int, time.Duration) { return 1, tc.cpuTime(time.Since(startedAt)) })
			defer proc.Watch(workerconfig.DeadlineEach, cpu.Sample, func() { close(stalled) })()
			<-stalled
			if got := time.Since(startedAt); (got - tc.idleFrom - workerconfig.DeadlineEach).Abs() > workerconfig.DeadlineEach/proc.TicksPerDeadline {
				t.Errorf("%s: killed after %v", name, got)
			}
		})
	}
}
