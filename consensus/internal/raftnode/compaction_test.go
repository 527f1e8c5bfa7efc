package raftnode

import (
	"bytes"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
)

func TestLogRetainsEntriesAfterSentSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newMemoryStorage("n1/a", &logstore.Snapshot{Meta: raft.SnapshotMeta{Index: 900}})
		for i := range uint64(1000) {
			k.logs.StoreLog(&raft.Log{Index: i + 1})
		}
		sent := &snapshotReader{&logstore.Snapshot{Meta: raft.SnapshotMeta{Index: 300}, State: new(state.State)}, k.snaps}
		pinningWriter{new(bytes.Buffer), sent}.Write(nil)
		for _, want := range []uint64{300, 901} {
			err := compactingLogStore{k.logs, k.snaps}.DeleteRange(1, 900)
			if first, _ := k.logs.FirstIndex(); first != want || err != nil {
				t.Errorf("the log begins at %d, want %d (%v)", first, want, err)
			}
			time.Sleep(2 * SnapshotAckTimeout) // in virtual time
		}
	})
}

func TestCompactionScalesWithBacklog(t *testing.T) {
	usual := compactionPolicy{defaultSnapshotThreshold, defaultTrailingEntries}
	for _, c := range []struct {
		entries, each, backlogs int64
		want                    compactionPolicy
	}{
		{2000, 4 << 10, 0, usual},
		{20, 1 << 20, 0, compactionPolicy{1, 16}},
		{2000, 4 << 10, 256 << 20, compactionPolicy{math.MaxUint64, 4096}},
		{20_000, 4 << 10, 256 << 20, compactionPolicy{1, 4096}},
	} {
		if got := usual.scaledFor(c.entries, c.entries*c.each, c.backlogs); got != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
