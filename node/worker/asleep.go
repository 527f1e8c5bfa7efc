package worker

import (
	"time"

	"weir/internal/platform"
)

// restless is how long we wait after the last answer for a process to sleep. One that can run gets a core sooner, even
// on a busy machine.
const restless = 100 * time.Millisecond

// sleeps waits until a process and its children sleep, since they have no more to print; false: they work on after limit. Without
// it, a program that printed two lines for one would seem done while it works on its last line.
func sleeps(pid int, limit time.Duration) bool {
	wait := 10 * time.Microsecond
	for began := time.Now(); !platform.Asleep(pid); wait *= 2 {
		left := limit - time.Since(began)
		if left <= 0 {
			return false
		}
		time.Sleep(min(wait, left))
	}
	return true
}
