package read

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

func TestFollowedBlocksAreReplayedAfterCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		path := taptest.WriteFile(t, dir, "log", "1\n")
		tap := taptest.Must(NewFollowTap(path, text.Config{Block: true, RecordMax: 10, LedgerDir: t.TempDir()})).(follow.JournaledTap)
		read := func(tap stream.Tap, at stream.Position) readResult {
			return readUntilIdle(t, taptest.Must(taptest.Open(t, tap, at)))
		}
		for i, change := range []string{"append log 2/3/", "append log 4/", "rename log log.1;write log 5/6/"} {
			time.AfterFunc(time.Duration(i+1)*1010*time.Millisecond, func() { taptest.ChangeFiles(t, dir, change) })
		}
		const blocks = "1 2\n3 4 5\n6"
		all := read(tap, nil).expectBodies(t, blocks)
		taptest.ChangeFiles(t, dir, "append log 7/")
		again := readUntilIdle(t, taptest.Must(tap.Again(t.Context(), path, all.positions[0]))).expectBodies(t, blocks)
		for i, at := range all.positions[:len(all.positions)-1] {
			read(tap, at).expectBodies(t, strings.Join(all.bodies[i+1:], " "))
		}
		taptest.ChangeFiles(t, dir, "write log 5/x/")
		read(tap, all.positions[2]).expectBodies(t, "5\n6")
		taptest.ChangeFiles(t, dir, "write log 5/6/7/")
		read(tap.SkipHistory(again.history), nil).expectBodies(t, "7")
		if _, err := taptest.Open(t, tap, all.positions[2]); !errors.Is(err, stream.ErrReset) {
			t.Errorf("the journal of an earlier generation is still there: %v", err)
		}
	})
}
