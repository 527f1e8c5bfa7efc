package window

import (
	"testing"
	"time"

	"weir/internal/step/aggregate"
)

// While the wall clock moves the watermark through an open window, nothing is written. The window still closes once, and
// stays closed after a restart.
func TestIdleWindowWritesNothing(t *testing.T) {
	for _, w := range []aggregate.Window{{Size: time.Minute}, {Gap: time.Minute}} {
		for _, feedsWindow := range []bool{false, true} {
			w.Idle = time.Second
			r := newTestHarness(t, w, []Kind{KindStream})
			r.in.FeedsWindow = feedsWindow
			start := r.event.Now.Unix()
			r.addAt(recordFrom(0), start, start)
			r.wait(2 * time.Second)
			emptySize := r.Batch.Size()
			for range 100 {
				r.event.Now = r.event.Now.Add(maxIdleIncrement)
				_, err := r.windows.Advance(r, r.event, r)
				if written := r.Batch.Size() - emptySize; written > 0 || err != nil {
					t.Fatalf("%+v, feeds a window: %v: wrote %d bytes, want none: %v", w, feedsWindow, written, err)
				}
			}
			if told := r.windows.state.Told; told.Start > start*1e6 || told.End > (start+60)*1e6 {
				t.Errorf("%+v: the watermark %+v has overtaken the open window", w, told)
			}
			r.restart()
			r.wait(time.Minute)
			r.restart()
			r.addAt(recordFrom(0), start+1)
			if r.endInput(); len(r.rows) != 1 || len(r.late) != 1 {
				t.Errorf("%+v: got the rows %q and the late lines %q, want one of each", w, r.rows, r.late)
			}
		}
	}
}
