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

	"weir/internal/brokermsg"
	"weir/internal/state/store"
	"weir/internal/step/aggregate"
	"weir/internal/tier"
	"weir/stream"
)

var (
	minutes = aggregate.Window{Size: time.Minute}
	shapes  = map[string]aggregate.Window{
		"fixed":       {Size: 20 * time.Second, Late: 10 * time.Second},
		"overlapping": {Size: 40 * time.Second, Step: 10 * time.Second, Late: 5 * time.Second},
		"sessions":    {Gap: 3 * time.Second, Late: 20 * time.Second},
	}
	one = []Kind{KindStream}
	two = []Kind{KindStream, KindStream}
)

func sorted(lines []string) []string { return slices.Sorted(slices.Values(lines)) }

// draw returns the lines of a partition, from before 1970 on, and those of them that are not late.
func draw(rng *rand.Rand, w aggregate.Window) (lines, counted []string) {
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

// play adds partitions at random paces, with restarts.
func (r *rig) play(rng *rand.Rand, partitions [][]string) {
	left := slices.Clone(partitions)
	for len(slices.Concat(left...)) > 0 {
		i := rng.IntN(len(left))
		n := min(rng.IntN(60), len(left[i]))
		r.add(from(i), left[i][:n]...)
		left[i] = left[i][n:]
		if rng.IntN(5) == 0 {
			r.restart()
		}
	}
}

func TestRowsDependOnlyOnInput(t *testing.T) {
	for name, w := range shapes {
		rng := rand.New(rand.NewPCG(1, 2))
		var partitions [][]string
		var counted, first []string
		for range 3 {
			lines, inTime := draw(rng, w)
			partitions = append(partitions, lines)
			counted = append(counted, inTime...)
		}
		for round := range tier.Size(4, 30) {
			r := newRig(t, w, make([]Kind, 3), "distinct(.v)", "collect(.v)", "top(2; .v; .t)", "quantile(0.5; .v)", "mean(.v)")
			planted := round == 3
			if planted {
				r.cfg.Hooks = &stream.Hooks{Bug: BugWatermarkAhead}
			}
			r.play(rng, partitions)
			early := len(r.rows)
			r.end()
			if equal := slices.Equal(sorted(r.rows), sorted(r.bounded(counted))); equal == planted {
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
			case r.stored() != 2+len(partitions):
				t.Errorf("%s: %d keys are left", name, r.stored())
			}
		}
	}
}

func TestRestartWithinAWindow(t *testing.T) {
	tier.Slow(t)
	for name, w := range shapes {
		var lines []string
		for i := range 12000 {
			lines = append(lines, fmt.Sprintf(`{"t":%d,"k":"%0400d","v":%d}`, 8+i/6000*2, i%2*(i%6000), i))
		}
		r := newRig(t, w, one, "distinct(.v)")
		r.fragile = true
		r.add(from(0), lines...)
		r.end()
		if r.pieces == 0 || r.stored() != 3 || !slices.Equal(sorted(r.rows), sorted(r.bounded(lines))) {
			t.Errorf("%s: %d rows after %d restarts, and %d keys are left", name, len(r.rows), r.pieces, r.stored())
		}
	}
}

func TestAllPartitionsMustPass(t *testing.T) {
	r := newRig(t, aggregate.Window{Size: time.Minute, Late: 10 * time.Second}, two)
	r.at(from(0), 1, 69, 2, 70, 3, 500)
	r.expect("late:3")
	r.heldBy("1", true)
	r.at(from(1), 70) // The other partition confirms this first time.
	r.expect("0:2")
	r.heldBy("1", false)
	r.at(from(9, brokermsg.HeaderDeadLetterID, "x"), 3, 61, 9000)
	r.at(from(1), 130)
	r.expect("60:4 late:3")
}

func TestFarFuture(t *testing.T) {
	const far = 9000 * day
	for _, c := range []struct {
		times []int64
		want  string
	}{
		{[]int64{1, 2, far, 3, far + 1, 4, 60}, "0:4"},
		{[]int64{far, 1, 2, 60}, "0:2"},
		{[]int64{1, far, 2, 60}, "0:2"},
		{[]int64{1, far, far, 2, 60}, "0:2"}, // A fork makes two lines of one.
		{[]int64{1, 2, far, far + 1, 3}, "0:2 late:3"},
		{[]int64{1, far + 60, far}, fmt.Sprint("0:1 late:", far)},
		{[]int64{0, 7 * day, 14 * day, 21 * day}, fmt.Sprint("0:1 ", 7*day, ":1")},
		{[]int64{60, 1}, "late:1"},
	} {
		r := newRig(t, minutes, one)
		r.at(from(0), c.times...)
		r.expect(c.want)
	}
	r := newRig(t, minutes, two)
	r.at(from(0), 1, 60)
	r.at(from(1), far, 2, 60)
	r.expect("0:2")
}

func TestIdle(t *testing.T) {
	w := aggregate.Window{Size: time.Minute, Idle: 2 * time.Second}
	r := newRig(t, w, two)
	r.wait(time.Second)
	r.at(from(0), 1, 61, 9000*day)
	r.in.Paused = true
	r.wait(5 * time.Second)
	r.in.Paused = false
	r.event.Now = r.event.Now.Add(time.Hour) // The role has stood still.
	r.advance()
	r.expect("")
	r.wait(time.Second)
	r.expect("0:1")
	r.wait(time.Second)
	r.expect("60:1")
	r.at(from(1), 62, 120)
	r.at(from(0), 180)
	r.expect("late:62")
	r.heldBy("1", false)

	r = newRig(t, w, one) // A log of the present may resume within its window.
	now := r.event.Now.Unix()
	r.at(from(0), now)
	r.wait(30 * time.Second)
	r.at(from(0), now+30)
	r.wait(30 * time.Second)
	r.expect(fmt.Sprint(now, ":2"))
}

func TestInputThatEndsIsNeverLate(t *testing.T) {
	r := newRig(t, aggregate.Window{Size: time.Minute, Idle: time.Second}, []Kind{KindBounded, KindStream})
	r.at(from(0), 500, 501)
	r.wait(5 * time.Second)
	r.at(from(1), 1, 60)
	r.at(from(0), 2)
	r.expect("")
	r.in.Partitions[0].Done = true
	r.advance()
	r.expect("0:2")
}

func TestFollowedFiles(t *testing.T) {
	r := newRig(t, minutes, []Kind{KindFollowed})
	file := func(name, version string) *stream.Record {
		return from(0, brokermsg.HeaderFile, name, brokermsg.HeaderFiles, version)
	}
	list := func(names ...string) {
		r.in.Partitions[0].FileVersion++
		r.in.Partitions[0].Files = names
		r.restart()
	}
	r.at(file("a", "1"), 1, 200)
	list("a", "b")
	r.heldBy("file b of 0", true)
	r.at(file("b", "1"), 2, 60)
	r.expect("0:2")
	r.at(file("b", "2"), 200) // The tap has found c, and the log does not say so yet.
	list("a", "b", "c")
	r.at(file("c", "2"), 61)
	r.expect("")
	list("a", "b")
	r.expect("60:2")
	if n := len(r.windows.origins.all); n != 3 {
		t.Errorf("%d origins, want the partition and two files", n)
	}
}

// The first tap has moved, and has had no line since.
func TestMovedTapKeepsItsTime(t *testing.T) {
	r := newRig(t, minutes, []Kind{KindStream, KindStream})
	r.at(from(0), 1, 60)
	moved := &r.in.Partitions[0]
	moved.Formers = []uint64{moved.Source}
	moved.Source = 77
	r.restart()
	r.at(from(1), 2, 120)
	r.expect("0:2")
}

func TestWatchedFiles(t *testing.T) {
	r := newRig(t, minutes, []Kind{KindWatched})
	file := func(name string, gen uint64) *stream.Record {
		record := from(0, brokermsg.HeaderFile, name)
		record.ID.Gen = gen
		return record
	}
	r.in.Partitions[0].Gen = 7
	r.at(file("a", 7), 1, 60, 2)
	r.at(file("b", 7), 3, 61)
	r.expect("late:2")
	r.at(file("c", 8), 120) // This node's log lags.
	r.at(file("d", 8), 62)
	r.expect("0:2")
	r.in.Partitions[0].Gen = 9
	r.advance()
	r.expect("60:3")
}

func TestTapsWithoutClaims(t *testing.T) {
	r := newRig(t, minutes, nil)
	r.in.Unclaimed = []string{"a", "b"}
	r.at(from(1), 1, 200)
	r.heldBy("a or b", true)
	r.at(from(2), 2, 60)
	r.expect("0:2")
	r.at(from(3), 61, 120) // The tap has moved to another node.
	r.expect("60:2")
}

func TestPartitionsBehindDedupe(t *testing.T) {
	r := newRig(t, minutes, nil)
	r.in.Partitions = []Partition{{Source: SourceViaDedupe(5, 1)}, {Source: SourceViaDedupe(5, 2)}}
	r.at(from(5, brokermsg.HeaderSource, SourceHeader(from(1))), 1, 200)
	r.at(from(5, brokermsg.HeaderSource, SourceHeader(from(2))), 2, 60)
	r.expect("0:2")
}

func TestWindowFeedsWindow(t *testing.T) {
	for name, w := range shapes {
		for _, field := range []string{".window_start", ".window_end"} {
			up, down := newRig(t, w, one), newRig(t, aggregate.Window{Size: 10 * time.Second, Time: field}, []Kind{KindWindowRows}, "sum(.n)")
			up.in.FeedsWindow = true
			lines, _ := draw(rand.New(rand.NewPCG(3, 4)), w)
			for some := range slices.Chunk(append(lines, `{"t":5000}`), 10) {
				sent := len(up.rows)
				up.add(from(0), some...)
				for i := sent; i < len(up.rows); i++ {
					down.add(from(0, brokermsg.HeaderWindow, up.headers[i]), up.rows[i])
				}
				down.event.Stamps = map[uint64][]byte{0: up.stamp}
				down.advance()
				if w.Gap == 0 && len(down.rows) != len(up.rows) {
					t.Fatalf("%s by %s: %d of %d rows are passed on", name, field, len(down.rows), len(up.rows))
				}
			}
			if len(down.rows) == 0 || !slices.Equal(down.rows, down.bounded(up.rows)) {
				t.Errorf("%s by %s: wrong rows; late: %v", name, field, down.late)
			}
		}
	}
}

// hour adds the lines of an hour, with new groups in each minute.
func (r *rig) hour(n, perMinute int) {
	for minute := n * 60; minute < (n+1)*60; minute++ {
		var lines []string
		for i := range perMinute {
			lines = append(lines, fmt.Sprintf(`{"t":%d,"k":"%d-%d","v":%d}`, minute*60+i*60/perMinute, minute, i%50, i))
		}
		r.add(from(0), lines...)
		r.rows = nil
		r.headers = nil
	}
}

func TestClosedWindowsAreFreed(t *testing.T) {
	for name, w := range shapes {
		r := newRig(t, w, one, "distinct(.v)")
		r.hour(0, 20)
		first := r.stored()
		r.hour(1, 20)
		if n := r.stored(); n != first || n > 60 {
			t.Errorf("%s: %d keys after an hour, and %d after two", name, first, n)
		}
	}
}

func TestFigureDayAsHour(t *testing.T) {
	tier.In(t, tier.Figures)
	for name, w := range shapes {
		t.Run(name, func(t *testing.T) {
			r, dir := newRig(t, w, one, "distinct(.v)"), t.TempDir()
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
				r.hour(n, 600)
				var m runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&m)
				heap = append(heap, int64(m.HeapAlloc>>20))
				disk = append(disk, r.dirBytes(dir, ".sst")>>20)
				keys = append(keys, int64(r.stored()))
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
	// slackMiB is for what awaits a compaction or the garbage collector.
	slackMiB = 4
	// logsMiB bounds the write-ahead logs. They grow with the first writes, and the store then reuses them.
	logsMiB = 80
)

func (r *rig) dirBytes(dir, suffix string) (bytes int64) {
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
	f.Add(string(promise{1, 2, true}.stamp()))
	f.Fuzz(func(t *testing.T, text string) {
		a, b, _ := parsePair(text)
		if x, y, ok := parsePair(formatPair(a, b)); !ok || x != a || y != b {
			t.Errorf("%d %d has become %d %d", a, b, x, y)
		}
		p, _ := parsePromise([]byte(text))
		if again, ok := parsePromise(p.stamp()); !ok || again != p {
			t.Errorf("%v has become %v", p, again)
		}
	})
}
