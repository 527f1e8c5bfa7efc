package read

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

func TestFollowedBlocksAreCutAgainAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		path := taptest.Write(t, dir, "log", "1\n")
		tap := taptest.Must(Follow(path, text.Config{Block: true, RecordMax: 10, LedgerDir: t.TempDir()})).(followBlocks)
		read := func(tap stream.Tap, at stream.Position) haul { return drain(t, taptest.Must(taptest.Open(t, tap, at))) }
		for i, change := range []string{"append log 2/3/", "append log far-too-long/4/", "rename log log.1;write log 5/6/"} {
			time.AfterFunc(time.Duration(i+1)*1010*time.Millisecond, func() { changeFiles(t, dir, change) })
		}
		const blocks = "1 2\n3 ! 4 5\n6"
		all := read(tap, nil).want(t, blocks)
		changeFiles(t, dir, "append log 7/")
		again := drain(t, taptest.Must(tap.Again(t.Context(), path, all.marks[0]))).want(t, blocks)
		for i, at := range all.marks[:len(all.marks)-1] {
			read(tap, at).want(t, strings.Join(all.bodies[i+1:], " "))
		}
		for _, other := range []string{"5/", "5/x/"} { // Other text must not get the number of the last block.
			changeFiles(t, dir, "write log "+other)
			read(tap, all.marks[2]).want(t, "4")
		}
		changeFiles(t, dir, "write log 5/6/7/")
		read(tap.Beyond(again.ledger), nil).want(t, "7")
		read(tap, all.marks[4]).want(t, "") // That cut is of another generation.
	})
}

func FuzzParseCuts(f *testing.F) {
	f.Add([]byte("aaaaaaaabbbbbbbbccccccccbbbbbbbbaaaaaaaaccccccccd"))
	f.Fuzz(func(t *testing.T, b []byte) {
		for start, c := range parseCuts(b) {
			if c.end-start <= 0 {
				t.Errorf("a block from %d to %d", start, c.end)
			}
		}
	})
}
