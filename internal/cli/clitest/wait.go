package clitest

import (
	"os"
	"testing"
	"time"
)

// WaitTimeout is how long a test waits for a condition. Its only purpose is to end a test that hangs. The longest
// wait is for the build of a virtualenv, which needs about 20 s of a core that a dozen processes may share.
const WaitTimeout = 5 * time.Minute

// Eventually reports whether ok returns true within WaitTimeout.
func Eventually(ok func() bool) bool {
	for deadline := time.Now().Add(WaitTimeout); !ok(); time.Sleep(10 * time.Millisecond) { // poll interval
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// WaitForFile waits until path exists.
func WaitForFile(t *testing.T, path string) {
	t.Helper()
	if !Eventually(func() bool { _, err := os.Stat(path); return err == nil }) {
		t.Errorf("%s is not there", path) // Errorf, since this may run in another goroutine.
	}
}
