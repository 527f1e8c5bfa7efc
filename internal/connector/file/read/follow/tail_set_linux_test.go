//go:build !portable

package follow

import (
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/connector/text"
)

// With thousands of directories, full listings are far apart, so a directory watch has to find the new file.
func TestNewFileDoesNotWaitForListing(t *testing.T) {
	for _, pattern := range []string{"*/*/*.log", "**/*.log", "*/app/0.log"} {
		synctest.Test(t, func(t *testing.T) {
			n := newFakeFollowNode(t, pattern, text.Config{})
			n.runScript("write a/app/0.log a1/;write b/app/x y;write c/x y;start;settle")
			n.reader.(*tailReader).tailSet.allDirsScan = periodicScan{startedAt: time.Now(), duration: time.Hour}
			n.runScript("write b/app/0.log b1/;look;write c/app/0.log c1/;look;write d/app/x y;look;write d/app/0.log d1/;look")
			n.expectLines("a1 b1 c1 d1")
		})
	}
}
