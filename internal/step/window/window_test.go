package window

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/record/brokermsg"
	"weir/internal/state/store"
	"weir/internal/step/aggregate"
	"weir/internal/tier"
	"weir/stream"
)

var (
	minuteWindows = aggregate.Window{Size: time.Minute}
	windowShapes  = map[string]aggregate.Window{
		"fixed":       {Size: 20 * time.Second, Late: 10 * time.Second},
		"overlapping": {Size: 40 * time.Second, Step: 10 * time.Second, Late: 5 * time.Second},
		"sessions":    {Gap: 3 * time.Second, Late: 20 * time.Second},
	}
	oneStream  = []Kind{KindStream}
	twoStreams = []Kind{KindStream, KindStream}
)

func sorted(lines []string) []string { return slices.Sorted(slices.Values(lines)) }

// generateLines returns the lines of a partition, starting before 1970, and the subset of them that is not late.
func generateLines(rng *rand.Rand, w aggregate.Window) (lines, counted []string) {
	step, latest := int(cmp.Or(w.Step, w.Size, time.Second).Seconds()), -day
	for i := range 400 {
		t := i - 100 + i/300*500 - rng.IntN(30)
		line := fmt.Sprintf(`{"t":%d,"k":%d,"v":%d}`, t, rng.IntN(6), rng.IntN(9))
		lines = append(lines, line)
		if end := t - (t+day)%step + step; end > latest-int(w.Late.Seconds()) {
			counted = append(counted, line)
		}
		latest = max(latest, t)
	}
	return lines, counted
}

// addInterleaved adds the lines of several partitions in a random interleaving, with random restarts.
func (r *testHarness) addInterleaved(rng *rand.Rand, partitions [][]string) {
	left := slices.Clone(partitions)
	for len(slices.Concat(left...)) > 0 {
		i := rng.IntN(len(left))
		n := min(rng.IntN(60), len(left[i]))
		r.add(recordFrom(i), left[i][:n]...)
		left[i] = left[i][n:]
		if rng.IntN(5) == 0 {
			r.restart()
		}
	}
}

func TestRowsDependOnlyOnInput(t *testing.T) {
	for name, w := range windowShapes {
		rng := rand.New(rand.NewPCG(1, 2))
		var partitions [][]string
		var counted, first []string
		for range 3 {
			lines, inTime := generateLines(rng, w)
			partitions = append(partitions, lines)
			counted = append(counted, inTime...)
		}
		for round := range tier.Size(4, 30) {
			r := newTestHarness(t, w, make([]Kind, 3), "distinct(.v)", "collect(.v)", "top(2; .v; .t)", "quantile(0.5; .v)", "mean(.v)")
			planted := round == 3
			if planted {
				r.cfg.PlantedBug = BugWatermarkAhead
			}
			r.addInterleaved(rng, partitions)
			early := len(r.rows)
			r.endInput()
			if equal := slices.Equal(sorted(r.rows), sorted(r.boundedRows(counted))); equal == planted {
				t.Fatalf("%s: rows equal those of an input that ends: %v; planted bug: %v", name, equal, planted)
			}
			if round == 0 {
				first = r.rows
			}
			switch {
			case planted:
			case !slices.Equal(r.rows, first):
				t.Errorf("%s: timing has changed the order of the rows", name)
			case early < len(r.rows)*3/4:
				t.Errorf("%s: only %d of %d rows came before the end", name, early, len(r.rows))
			case len(r.late) == 0 || len(r.late) != 1200-len(counted) || r.windows.Status().Late != uint64(len(r.late)):
				t.Errorf("%s: %d late lines and %d others; %+v", name, len(r.late), len(counted), r.windows.Status())
			case r.countStoredKeys() != 2+len(partitions):
				t.Errorf("%s: %d keys are left", name, r.countStoredKeys())
			}
		}
	}
}

func TestRestartWithinAWindow(t *testing.T) {
	tier.Slow(t)
	for name, w := range windowShapes {
		var lines []string
		for i := range 12000 {
			lines = append(lines, fmt.Sprintf(`{"t":%d,"k":"%0400d","v":%d}`, 8+i/6000*2, i%2*(i%6000), i))
		}
		r := newTestHarness(t, w, oneStream, "distinct(.v)")
		r.restartAfterChunk = true
		r.add(recordFrom(0), lines...)
		r.endInput()
		if r.chunks == 0 || r.countStoredKeys() != 3 || !slices.Equal(sorted(r.rows), sorted(r.boundedRows(lines))) {
			t.Errorf("%s: %d rows after %d restarts, and %d keys are left", name, len(r.rows), r.chunks, r.countStoredKeys())
		}
	}
}

func TestSlowestPartitionHoldsWatermark(t *testing.T) {
	r := newTestHarness(t, aggregate.Window{Size: time.Minute, Late: 10 * time.Second}, twoStreams)
	r.addAt(recordFrom(0), 1, 69, 2, 70, 3, 500)
	r.expect("late:3")
	r.expectHeldBy("1", true)
	r.addAt(recordFrom(1), 70) // The other partition confirms this first time.
	r.expect("0:2")
	r.expectHeldBy("1", false)
	r.addAt(recordFrom(9, brokermsg.HeaderDeadLetterID, "x"), 3, 61, 9000)
	r.addAt(recordFrom(1), 130)
	r.expect("60:4 late:3")
}

func TestLargeTimeJumpNeedsConfirmation(t *testing.T) {
	const far = 9000 * day
	for _, c := range []struct {
		times []int64
		want  string
	}{
		{[]int64{1, 2, far, 3, far + 1, 4, 60}, "0:4"},
		{[]int64{far, 1, 2, 60}, "0:2"},
		{[]int64{1, far, 2, 60}, "0:2"},
		{[]int64{1, far, far, 2, 60}, "0:2"}, // A fork duplicates a line, which must not confirm its own time.
		{[]int64{1, 2, far, far + 1, 3}, "0:2 late:3"},
		{[]int64{1, far + 60, far}, fmt.Sprint("0:1 late:", far)},
		{[]int64{0, 7 * day, 14 * day, 21 * day}, fmt.Sprint("0:1 ", 7*day, ":1")},
		{[]int64{60, 1}, "late:1"},
	} {
		r := newTestHarness(t, minuteWindows, oneStream)
		r.addAt(recordFrom(0), c.times...)
		r.expect(c.want)
	}
	r := newTestHarness(t, minuteWindows, twoStreams)
	r.addAt(recordFrom(0), 1, 60)
	r.addAt(recordFrom(1), far, 2, 60)
	r.expect("0:2")
}

func TestIdlePartitionsReleaseWatermark(t *testing.T) {
	w := aggregate.Window{Size: time.Minute, Idle: 2 * time.Second}
	r := newTestHarness(t, w, twoStreams)
	r.wait(time.Second)
	r.addAt(recordFrom(0), 1, 61, 9000*day)
	r.in.Paused = true
	r.wait(5 * time.Second)
	r.in.Paused = false
	r.event.Now = r.event.Now.Add(time.Hour) // The role itself was stalled.
	r.advance()
	r.expect("")
	r.wait(time.Second)
	r.expect("0:1")
	r.wait(time.Second)
	r.expect("60:1")
	r.addAt(recordFrom(1), 62, 120)
	r.addAt(recordFrom(0), 180)
	r.expect("late:62")
	r.expectHeldBy("1", false)

	r = newTestHarness(t, w, oneStream) // A live log may resume within its current window.
	now := r.event.Now.Unix()
	r.addAt(recordFrom(0), now)
	r.wait(30 * time.Second)
	r.addAt(recordFrom(0), now+30)
	r.wait(30 * time.Second)
	r.expect(fmt.Sprint(now, ":2"))
}

func TestBoundedInputIsNeverLate(t *testing.T) {
	r := newTestHarness(t, aggregate.Window{Size: time.Minute, Idle: time.Second}, []Kind{KindBounded, KindStream})
	r.addAt(recordFrom(0), 500, 501)
	r.wait(5 * time.Second)
	r.addAt(recordFrom(1), 1, 60)
	r.addAt(recordFrom(0), 2)
	r.expect("")
	r.in.Partitions[0].Done = true
	r.advance()
	r.expect("0:2")
}

func TestFollowedFiles(t *testing.T) {
	r := newTestHarness(t, minuteWindows, []Kind{KindFollowed})
	file := func(name, version string) *stream.Record {
		return recordFrom(0, brokermsg.HeaderFile, name, brokermsg.HeaderFiles, version)
	}
	list := func(names ...string) {
		r.in.Partitions[0].FileVersion++
		r.in.Partitions[0].Files = names
		r.restart()
	}
	r.addAt(file("a", "1"), 1, 200)
	list("a", "b")
	r.expectHeldBy("file b of 0", true)
	r.addAt(file("b", "1"), 2, 60)
	r.expect("0:2")
	r.addAt(file("b", "2"), 200) // The tap has found file c, but the Raft log does not list it yet.
	list("a", "b", "c")
	r.addAt(file("c", "2"), 61)
	r.expect("")
	list("a", "b")
	r.expect("60:2")
	if n := len(r.windows.origins.byID); n != 3 {
		t.Errorf("%d origins, want the partition and two files", n)
	}
}

// The first tap has moved, and has not read a line since.
func TestMovedTapKeepsItsTime(t *testing.T) {
	r := newTestHarness(t, minuteWindows, []Kind{KindStream, KindStream})
	r.addAt(recordFrom(0), 1, 60)
	moved := &r.in.Partitions[0]
	moved.Formers = []uint64{moved.Source}
	moved.Source = 77
	r.restart()
	r.addAt(recordFrom(1), 2, 120)
	r.expect("0:2")
}

func TestWatchedFiles(t *testing.T) {
	r := newTestHarness(t, minuteWindows, []Kind{KindWatched})
	file := func(name string, gen uint64) *stream.Record {
		record := recordFrom(0, brokermsg.HeaderFile, name)
		record.ID.Gen = gen
		return record
	}
	r.in.Partitions[0].Gen = 7
	r.addAt(file("a", 7), 1, 60, 2)
	r.addAt(file("b", 7), 3, 61)
	r.expect("late:2")
	r.addAt(file("c", 8), 120) // This node's Raft log is lagging.
	r.addAt(file("d", 8), 62)
	r.expect("0:2")
	r.in.Partitions[0].Gen = 9
	r.advance()
	r.expect("60:3")
}

func TestTapsWithoutClaims(t *testing.T) {
	r := newTestHarness(t, minuteWindows, nil)
	r.in.Unclaimed = []string{"a", "b"}
	r.addAt(recordFrom(1), 1, 200)
	r.expectHeldBy("a or b", true)
	r.addAt(recordFrom(2), 2, 60)
	r.expect("0:2")
	r.addAt(recordFrom(3), 61, 120) // The tap has moved to another node.
	r.expect("60:2")
}

func TestPartitionsAreTrackedThroughDedupe(t *testing.T) {
	r := newTestHarness(t, minuteWindows, nil)
	r.in.Partitions = []Partition{{Source: SourceViaDedupe(5, 1)}, {Source: SourceViaDedupe(5, 2)}}
	r.addAt(recordFrom(5, brokermsg.HeaderSource, SourceHeader(recordFrom(1))), 1, 200)
	r.addAt(recordFrom(5, brokermsg.HeaderSource, SourceHeader(recordFrom(2))), 2, 60)
	r.expect("0:2")
}

func TestWindowFeedsWindow(t *testing.T) {
	for name, w := range windowShapes {
		for _, field := range []string{".window_start", ".window_end"} {
			up, down := newTestHarness(t, w, oneStream), newTestHarness(t, aggregate.Window{Size: 10 * time.Second, Time: field}, []Kind{KindWindowRows}, "sum(.n)")
			up.in.FeedsWindow = true
			lines, _ := generateLines(rand.New(rand.NewPCG(3, 4)), w)
			for batch := range slices.Chunk(append(lines, `{"t":5000}`), 10) {
				sent := len(up.rows)
				up.add(recordFrom(0), batch...)
				for i := sent; i < len(up.rows); i++ {
					down.add(recordFrom(0, brokermsg.HeaderWindow, up.headers[i]), up.rows[i])
				}
				down.event.Stamps = map[uint64][]byte{0: up.annotation}
				down.advance()
				if w.Gap == 0 && len(down.rows) != len(up.rows) {
					t.Fatalf("%s by %s: %d of %d rows are passed on", name, field, len(down.rows), len(up.rows))
				}
			}
			if len(down.rows) == 0 || !slices.Equal(down.rows, down.boundedRows(up.rows)) {
				t.Errorf("%s by %s: wrong rows; late: %v", name, field, down.late)
			}
		}
	}
}

// addHour adds the lines of hour n, with new groups in each minute.
func (r *testHarness) addHour(n, perMinute int) {
	for minute := n * 60; minute < (n+1)*60; minute++ {
		var lines []string
		for i := range perMinute {
			lines = append(lines, fmt.Sprintf(`{"t":%d,"k":"%d-%d","v":%d}`, minute*60+i*60/perMinute, minute, i%50, i))
		}
		r.add(recordFrom(0), lines...)
		r.rows = nil
		r.headers = nil
	}
}

func TestClosedWindowsAreFreed(t *testing.T) {
	for name, w := range windowShapes {
		r := newTestHarness(t, w, oneStream, "distinct(.v)")
		r.addHour(0, 20)
		first := r.countStoredKeys()
		r.addHour(1, 20)
		if n := r.countStoredKeys(); n != first || n > 60 {
			t.Errorf("%s: %d keys after an hour, and %d after two", name, first, n)
		}
	}
}

func TestFigureDayAsHour(t *testing.T) {
	tier.In(t, tier.Figures)
	for name, w := range windowShapes {
		t.Run(name, func(t *testing.T) {
			r, dir := newTestHarness(t, w, oneStream, "distinct(.v)"), t.TempDir()
			r.check(r.Close())
			var err error
			r.Local, err = store.Open(dir)
			r.check(err)
			defer func() { // The files must be closed before their directory is removed.
				r.check(r.Close())
				r.Local = store.OpenInMemory()
			}()
			var heap, disk, keys []int64
			for n := range 24 {
				r.addHour(n, 600)
				var m runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&m)
				heap = append(heap, int64(m.HeapAlloc>>20))
				disk = append(disk, r.dirBytes(dir, ".sst")>>20)
				keys = append(keys, int64(r.countStoredKeys()))
			}
			t.Logf("MiB after each hour: heap %v, tables %v", heap, disk)
			tier.AtMost(t, name+": keys after a day", keys[23], keys[0])
			tier.AtMost(t, name+": MiB of heap after a day", heap[23], heap[0]+slackMiB)
			tier.AtMost(t, name+": MiB of tables after a day", disk[23], disk[0]+slackMiB)
			tier.AtMost(t, name+": MiB on disk with the write-ahead logs", r.dirBytes(dir, "")>>20, logsMiB)
		})
	}
}

const (
	// slackMiB allows for data that awaits a compaction or garbage collection.
	slackMiB = 4
	// logsMiB bounds the write-ahead logs. They grow during the first writes, after which the store reuses them.
	logsMiB = 80
)

func (r *testHarness) dirBytes(dir, suffix string) (bytes int64) {
	r.check(filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && strings.HasSuffix(path, suffix) { // A compaction may just have removed the file.
			bytes += info.Size()
		}
		return nil
	}))
	return bytes
}

func FuzzHeaders(f *testing.F) {
	f.Add("1 -2")
	f.Add(string(watermarkUpdate{1, 2, true}.encode()))
	f.Fuzz(func(t *testing.T, text string) {
		a, b, _ := parsePair(text)
		if x, y, ok := parsePair(formatPair(a, b)); !ok || x != a || y != b {
			t.Errorf("%d %d has become %d %d", a, b, x, y)
		}
		p, _ := decodeWatermarkUpdate([]byte(text))
		if again, ok := decodeWatermarkUpdate(p.encode()); !ok || again != p {
			t.Errorf("%v has become %v", p, again)
		}
	})
}
