package breaker

import (
	"errors"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestSuspectOfKilledNodeReachesOtherNode(t *testing.T) {
	paths := []string{StatePath(t.TempDir(), "p", "r"), StatePath(t.TempDir(), "p", "r")}
	if err := os.WriteFile(paths[1], []byte(`{"Suspects":[`), 0o600); err != nil {
		t.Fatal(err)
	}
	suspect, unproven := ID{Seq: 1}, ID{Seq: 2}
	synctest.Test(t, func(*testing.T) {
		b, now := New(Config{Policy: StopWhenStalled, StatePath: paths[0]}), time.Now()
		file := OpenStateFile(b, new(sync.Mutex), nil)
		b.Fail(Failure{ID: suspect, Err: errors.New("exit 1"), Attempt: 1, Attempts: 3}, now)
		b.Succeed(now, now)
		b.Fail(Failure{ID: unproven, Err: errors.New("exit 1"), Attempt: 1, Attempts: 3}, now.Add(time.Second))
		file.SaveLater()
		time.Sleep(2 * saveDelay) // In virtual time, this waits for the write.
	})
	count := MergeStateFiles(paths)
	next := New(Config{Policy: StopWhenStalled, StatePath: paths[1]})
	OpenStateFile(next, new(sync.Mutex), nil)
	if count != 1 || !next.IsCarriedSuspect(Suspect{suspect, Failed}) {
		t.Errorf("%d suspects were merged, and the other node has %v", count, next.carried)
	}
}
