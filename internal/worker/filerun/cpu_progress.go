package filerun

import "time"

const (
	// minBusyPercent is the share of one core above which a program is working. The timers of a hung JVM or Go program use less.
	minBusyPercent = 1
	// maxBusyTime is for how long CPU time counts as progress, so that an endless loop is killed eventually.
	maxBusyTime = 24 * time.Hour
)

// CPUProgress counts CPU time as progress, because a program may compute for hours on a file before it writes anything. A role
// that sets a deadline does without, and can so still catch an endless loop early.
type CPUProgress struct {
	usage                func() (processes int, cpuTime time.Duration)
	startedAt, sampledAt time.Time
	cpuTime              time.Duration // at sampledAt
	busySamples          int64
}

// NewCPUProgress starts to watch the CPU time that usage returns.
func NewCPUProgress(usage func() (int, time.Duration)) *CPUProgress {
	return &CPUProgress{usage: usage, startedAt: time.Now(), sampledAt: time.Now()}
}

// Sample returns a number that has grown if the program was busy since the previous call. c may be nil.
func (c *CPUProgress) Sample() int64 {
	if c == nil {
		return 0
	}
	_, cpuTime := c.usage()
	if cpuTime-c.cpuTime > time.Since(c.sampledAt)*minBusyPercent/100 && time.Since(c.startedAt) < maxBusyTime {
		c.busySamples++
	}
	c.cpuTime, c.sampledAt = cpuTime, time.Now()
	return c.busySamples
}
