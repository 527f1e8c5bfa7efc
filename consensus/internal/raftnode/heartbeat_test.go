package raftnode

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestHeartbeatsWhileRaftIsBusy(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		f.append(2, 0, 1, 10, 10)
		finish := f.beginInstall(2, 100)
		time.Sleep(time.Second)
		for _, step := range []struct {
			term  uint64
			acked bool
		}{{1, false}, {2, true}, {3, true}, {2, false}} {
			if got := f.heartbeat(step.term); got != step.acked {
				f.t.Errorf("a heartbeat of term %d is acked: %t, want %t", step.term, got, step.acked)
			}
		}
		if term, age := f.raft.CurrentTerm(), time.Since(f.LastContact()); term != 2 || age != 0 {
			f.t.Errorf("raft is in term %d, and the last contact was %v ago, want term 2 and 0s", term, age)
		}
		finish()
		if !f.heartbeat(3) || f.raft.CurrentTerm() != 3 {
			f.t.Errorf("raft is no longer busy, but a heartbeat of term 3 leaves it in term %d", f.raft.CurrentTerm())
		}
		f.Close()
		if synctest.Wait(); f.heartbeat(3) {
			f.t.Error("a voter that has stopped acks a heartbeat")
		}
	})
}
