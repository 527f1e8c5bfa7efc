package receive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/takeover"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// slottedNode is a handler with two processes, each of which takes a batch of lines, or as many as arrive within 50 ms.
type slottedNode struct {
	lines    int
	emits    bool
	callTime time.Duration
	waiting  chan chan struct{} // each record's channel is closed when its call has ended

	mu    sync.Mutex
	calls []int // the lines of each call
}

func (n *slottedNode) CallSlots() takeover.Slots {
	return takeover.Slots{Calls: 2, BatchLines: n.lines}
}

func (n *slottedNode) Handle(ctx context.Context, b *stream.Batch) error {
	done := make(chan struct{})
	if err := takeover.Send(ctx, takeover.Claim(ctx), n.waiting, done); err != nil {
		return stream.Retry(0, err)
	}
	if err := wait.For(ctx, done); err != nil || !n.emits {
		return err
	}
	return b.To(0).Emit(ctx, stream.Out{Body: b.Records[0].Body})
}

func (n *slottedNode) runProcess(ctx context.Context) {
	for ctx.Err() == nil {
		var batch []chan struct{}
		var due <-chan time.Time
		for isDue := false; !isDue && len(batch) < n.lines; {
			select {
			case done := <-n.waiting:
				if batch = append(batch, done); due == nil {
					due = time.After(50 * time.Millisecond)
				}
			case <-due:
				isDue = true
			case <-ctx.Done():
				return
			}
		}
		n.mu.Lock()
		n.calls = append(n.calls, len(batch))
		n.mu.Unlock()
		_ = wait.Sleep(ctx, n.callTime)
		for _, done := range batch {
			close(done)
		}
	}
}

// Each process makes the calls that handing each batch to the first free one would give it, and all are full.
func TestBatchesGoToFreeProcesses(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		lines, batches int
		callTimes      []time.Duration
		lastJoinsAt    time.Duration
		want           time.Duration
	}{
		"a slow node":          {lines: 1, batches: 24, callTimes: []time.Duration{10 * s, s, s, s}, want: 10 * s},
		"a late node":          {lines: 1, batches: 4, callTimes: []time.Duration{600 * s, 600 * s}, lastJoinsAt: s, want: 601 * s},
		"batches":              {lines: 50, batches: 24, callTimes: []time.Duration{s, s, s, s}, want: 3 * s},
		"batches, a slow node": {lines: 50, batches: 24, callTimes: []time.Duration{10 * s, s, s, s}, want: 10 * s},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, b := newTestRig(t), datapath.NewBudget(0)
				defer r.stop()
				tap := r.outlet("tap", b, "", "work")
				var nodes []*slottedNode
				var inlets []*Inlet
				join := func(callTime time.Duration) {
					n := &slottedNode{lines: c.lines, callTime: callTime, waiting: make(chan chan struct{})}
					go n.runProcess(t.Context())
					go n.runProcess(t.Context())
					nodes, inlets = append(nodes, n), append(inlets, r.inlet(InletConfig{Role: "work", Handler: n, Capacity: 200}))
					for _, in := range inlets {
						in.Share(len(inlets) > 1)
					}
					r.link(tap, "tap", "work", inlets[len(inlets)-1], topology.NodeID(fmt.Sprint("w", len(inlets))))
					synctest.Wait()
				}
				last := len(c.callTimes) - 1
				for _, callTime := range c.callTimes[:last] {
					join(callTime)
				}
				if c.lastJoinsAt == 0 {
					join(c.callTimes[last])
				}
				start := time.Now()
				_, done := r.source(tap, b, &numberedReader{n: c.lines * c.batches})
				if time.Sleep(c.lastJoinsAt); c.lastJoinsAt > 0 {
					join(c.callTimes[last])
				}
				if err := <-done; err != nil {
					t.Fatal(err)
				}
				took := time.Since(start)
				var calls []int
				for _, n := range nodes {
					calls = append(calls, n.calls...)
				}
				if took > c.want+900*time.Millisecond || !slices.Equal(calls, slices.Repeat([]int{c.lines}, c.batches)) {
					t.Errorf("it took %v, with calls of %v lines; want %v, with %d of %d", took, calls, c.want, c.batches, c.lines)
				}
			})
		})
	}
}

// The slots of finished records are free, although their outputs wait for credit.
func TestBackpressureLeavesSlotsFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		n := &slottedNode{lines: 10, callTime: time.Second, waiting: make(chan chan struct{}), emits: true}
		go n.runProcess(t.Context())
		go n.runProcess(t.Context())
		tap := r.outlet("tap", b, "", "work")
		in := r.inlet(InletConfig{Role: "work", Handler: n, Capacity: 40, Outlet: r.outlet("work", b, "", "absent")})
		in.Share(true)
		r.link(tap, "tap", "work", in, "w0")
		r.source(tap, b, &numberedReader{n: 100})
		time.Sleep(time.Minute)
		n.mu.Lock()
		defer n.mu.Unlock()
		if want := []int{10, 10, 10, 10}; !slices.Equal(n.calls, want) {
			t.Errorf("got calls of %v lines, want %v, which fill the capacity", n.calls, want)
		}
	})
}

// The journal is a round trip away, and a role with side effects has no record in its handler in advance.
func TestCallsDoNotWaitForJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records, callTime = 50, 100 * time.Millisecond
		r, b, journal := newTestRig(t), datapath.NewBudget(0), newMapJournal()
		defer r.stop()
		journal.lookupTime = callTime / 2
		var calls atomic.Int32
		run := func() time.Duration {
			tap := r.outlet("tap", b, "", "work")
			in := r.inlet(InletConfig{Role: "work", Capacity: 1, Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
				calls.Add(1)
				return wait.Sleep(ctx, callTime)
			})})
			in.WatchCalls(journal, true)
			in.Share(true)
			r.link(tap, "tap", "work", in, "w0")
			synctest.Wait()
			start := time.Now()
			source := send.NewSource(send.SourceConfig{ID: 1, Gen: 1, Claim: 1, Reader: &numberedReader{n: records}, Outlet: tap, Budget: b})
			if err := source.Run(r.ctx, r.ctx); err != nil {
				t.Fatal(err)
			}
			return time.Since(start)
		}
		if took, want := run(), (records+2)*callTime; took > want {
			t.Errorf("the first run took %v, want at most %v", took, want)
		}
		if run(); calls.Load() != records {
			t.Errorf("two runs made %d calls, want the second to find all %d in the journal", calls.Load(), records)
		}
	})
}

// An upstream role sends an output and fails. The copy from its retry is called on one node while the original waits on another.
func TestOriginalOfRetriedOutputIsLookedUpAtItsCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b, journal := newTestRig(t), datapath.NewBudget(0), newMapJournal()
		defer r.stop()
		tap, mid := r.outlet("tap", b, "", "split"), r.outlet("split", b, "", "mail")
		split := r.inlet(InletConfig{Role: "split", Outlet: mid, Handler: stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
			for _, body := range []string{"mail", "last"} {
				if err := e.Emit(ctx, stream.Out{Body: []byte(body)}); err != nil {
					return err
				}
			}
			if rec.Attempt == 1 {
				time.Sleep(time.Second / 2)
				return errors.New("the first attempt fails")
			}
			return nil
		})})
		r.link(tap, "tap", "split", split, "s")
		var mails atomic.Int32
		start := func(node topology.NodeID) *Inlet {
			in := r.inlet(InletConfig{Role: "mail", Capacity: 1, Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
				if string(rec.Body) == "mail" {
					mails.Add(1)
				}
				return nil
			})})
			in.WatchCalls(journal, true)
			in.Share(true)
			r.link(mid, "split", "mail", in, node)
			return in
		}
		mid.AnnounceInput()
		waiting := start("w0")
		waiting.Halt(datapath.HaltHolding)
		time.AfterFunc(time.Second/4, func() { start("w1") })
		time.AfterFunc(3*time.Second/2, func() { waiting.Halt(datapath.HaltNone) })
		synctest.Wait()
		source := send.NewSource(send.SourceConfig{ID: 1, Gen: 1, Claim: 1, Reader: &numberedReader{n: 1}, Outlet: tap, Budget: b})
		err := source.Run(r.ctx, r.ctx)
		if time.Sleep(time.Minute); err != nil || mails.Load() != 1 {
			t.Errorf("got %v after %d mails, want one", err, mails.Load())
		}
	})
}

// An early lookup has missed, but the call of a lost link's node ends while the redelivered record waits in the queue.
func TestRedeliveredRecordIsLookedUpAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b, journal := newTestRig(t), datapath.NewBudget(0), newMapJournal()
		defer r.stop()
		tap := r.outlet("tap", b, "", "work")
		var calls atomic.Int32
		var links []*testLink
		for i, callTime := range []time.Duration{time.Second / 2, time.Second} {
			in := r.inlet(InletConfig{Role: "work", Capacity: 1, Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
				calls.Add(1)
				return wait.Sleep(ctx, callTime)
			})})
			in.WatchCalls(journal, true)
			in.Share(true)
			links = append(links, r.link(tap, "tap", "work", in, topology.NodeID(fmt.Sprint("w", i))))
			synctest.Wait()
		}
		time.AfterFunc(100*time.Millisecond, links[0].sever)
		source := send.NewSource(send.SourceConfig{ID: 1, Gen: 1, Claim: 1, Reader: &numberedReader{n: 2}, Outlet: tap, Budget: b})
		if err := source.Run(r.ctx, r.ctx); err != nil || calls.Load() != 2 {
			t.Errorf("got %v after %d calls for 2 records", err, calls.Load())
		}
	})
}
