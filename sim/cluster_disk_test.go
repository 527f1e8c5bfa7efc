package sim

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/base/delta"
	"weir/internal/dead"
	"weir/internal/fault"
	"weir/internal/state/store"
	"weir/node"
)

func TestLagDelaysEachKindOfFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const logSync, otherSync = time.Millisecond, time.Second
		must := func(err error) {
			if t.Helper(); err != nil {
				t.Fatal(err)
			}
		}
		disk, dir := fault.NewDisk(1), filepath.Join(t.TempDir(), "work-1")
		must(os.Mkdir(dir, 0o700))
		disk.Lag(logSync)
		disk.LagExceptLog(otherSync - logSync)
		faults := &dataDirFaults{mount: disk.Mount(), dir: dir}
		defer faults.attach(new(node.Hooks))()
		letters, err := dead.Open(dir+"/dead.db", false)
		must(err)
		defer letters.Close()
		db, err := store.OpenDB(store.Config{Dir: dir + "/answers"})
		must(err)
		defer db.Close()
		responses, err := db.Store("answers")
		must(err)
		faults.isRunning.Store(true)

		startedAt := time.Now()
		checkDelay := func(subject string, want time.Duration, err error) {
			t.Helper()
			if got := time.Since(startedAt); got != want || err != nil {
				t.Errorf("%s: took %v with the error %v, want %v", subject, got, err, want)
			}
			startedAt = time.Now()
		}
		var batch store.Batch
		batch.Set([]byte("key"), nil)
		checkDelay("a keyed store", otherSync, responses.Commit(t.Context(), &batch))
		checkDelay("dead letters", 2*otherSync, letters.RecordMissed(dead.Replacement{}))
		checkDelay("a replaced file", 2*otherSync, atomicfile.Replace(dir+"/secrets.json", nil, true))
		checkDelay("an unsynced file", 0, atomicfile.Replace(dir+"/list", nil, false))
		checkDelay("another node's file", 0, atomicfile.Replace(dir+"0", nil, true))
		_, err = delta.Store(dir+"/log.histories", []byte("history"), true)
		checkDelay("a file of the log", 2*logSync, err)
	})
}
