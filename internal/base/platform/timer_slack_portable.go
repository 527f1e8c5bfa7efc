//go:build !linux || portable

package platform

// UseCoarseTimers does nothing, because this system has no setting for the precision of a process's timers.
func UseCoarseTimers() {}
