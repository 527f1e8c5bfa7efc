package remember

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func (h *Handler) setTimePerLine(d time.Duration) {
	if h.nanosPerFrame.Store(int64(d)); h.coalescer != nil {
		h.coalescer.nanosPerLine.Store(int64(d))
	}
}

// resolveRecords resolves records as one group.
func (h *Handler) resolveRecords(ctx context.Context, records []stream.Record) *workertest.Results {
	lines, b := make([]*lineRequest, len(records)), workertest.NewResults(len(records))
	for i := range records {
		lines[i] = &lineRequest{record: records[i]}
		h.beginLine(lines[i])
	}
	h.resolveGroup(ctx, lines)
	for i, l := range lines {
		if err := l.EmitTo(ctx, b.To(i)); err != nil {
			b.Nack(i, err)
		}
	}
	return b
}

// The group has a hit, a cached response that accept rejects, a new one that it rejects, and the same line twice.
func TestOnlyQuickResponsesAreStoredInGroups(t *testing.T) {
	for _, cfg := range []workerconfig.Config{{Sh: workertest.EchoFrames, Frame: true}, {Exec: []string{"cat"}, Line: true}} {
		for perLine, wantStores := range map[time.Duration]int64{0: 0, time.Microsecond: 1, time.Second: 0} {
			t.Run(fmt.Sprint("frame=", cfg.Frame, ",", perLine), func(t *testing.T) {
				cfg.Procs, cfg.Remember, cfg.Accept = 1, workertest.FixedRemember(2), `. != "bad"`
				handler, err := newProgramHandler(cfg)
				cache := workertest.NewCache()
				h := runCachingHandler(t, handler, err, cache.Open)
				records := workertest.Records("hit", "stale", "bad", "a", "b", "a")
				for i, response := range []string{"\x00\x03old", "\x00\x03bad"} {
					cache.Responses[h.requestKey(t.Context(), &lineRequest{record: records[i]})] = []byte(response)
				}
				h.setTimePerLine(perLine)
				b := h.resolveRecords(t.Context(), records)
				for i, want := range []string{`"old"`, `"stale"`, "", `"a"`, `"b"`, `"a"`} {
					if got := workertest.Format(&b.Emitters[i]); got != want || (b.Nacks[i] != nil) != (want == "") {
						t.Errorf("record %d gave %s and %v, want %s", i, got, b.Nacks[i], want)
					}
				}
				if got := h.Calls(); got.Made != 4 || got.Remembered != 2 {
					t.Errorf("got %+v, want 4 made and 2 remembered", got)
				}
				if lookups, stores := cache.GroupLookups.Load(), cache.GroupStores.Load(); lookups != 1 || stores != wantStores {
					t.Errorf("%d group lookups and %d group stores, want 1 and %d", lookups, stores, wantStores)
				}
				if len(cache.Responses) != 4 || len(cache.KeyLocks) > 0 || len(h.callSlots) > 0 {
					t.Errorf("%d responses are cached, with %d locks and %d slots left", len(cache.Responses), len(cache.KeyLocks), len(h.callSlots))
				}
			})
		}
	}
}

func TestGroupsOfABlockKeepOrderAndBoundUnstoredCalls(t *testing.T) {
	const calls = 8
	handler, err := newProgramHandler(workerconfig.Config{Sh: workertest.EchoFrames, Frame: true, Procs: 2, Remember: workertest.FixedRemember(calls)})
	cache := workertest.NewCache()
	h := runCachingHandler(t, handler, err, cache.Open)
	h.setTimePerLine(time.Microsecond)
	cache.BeforeStore = func() {
		h.setTimePerLine(time.Microsecond)
		cache.Mu.Lock()
		defer cache.Mu.Unlock()
		if unstored := int(h.Calls().Made) - len(cache.Responses); unstored > 2*calls+1 {
			t.Errorf("a crash would repeat %d calls", unstored)
		}
	}
	var lines []string
	for i := range 203 {
		lines = append(lines, fmt.Sprint(i))
	}
	got := handleAndSummarize(t, h, workertest.Record(strings.Join(lines, "\n")))
	if want := `"` + strings.Join(lines, `""`) + `"`; got != want || cache.GroupStores.Load() == 0 {
		t.Errorf("got %s after %d group stores", got, cache.GroupStores.Load())
	}
}

// The call for the group's last line never ends. Only the responses of its own chunk may wait for it.
func TestSlowLineHoldsBackOnlyItsChunk(t *testing.T) {
	const chunks = 3
	program := workertest.FrameScript(`case $line in *slow*) ;; *) echo '{"id":'$id',"done":true}';; esac`)
	handler, err := newProgramHandler(workerconfig.Config{Sh: program, Frame: true, Procs: 1, Remember: workertest.FixedRemember(chunks * workerconfig.WindowRecords)})
	cache, stored := workertest.NewCache(), make(chan struct{}, chunks*workerconfig.WindowRecords)
	cache.BeforeStore = func() { stored <- struct{}{} }
	h := runCachingHandler(t, handler, err, cache.Open)
	h.setTimePerLine(time.Microsecond)
	var bodies []string
	for i := range chunks*workerconfig.WindowRecords - 1 {
		bodies = append(bodies, fmt.Sprint(i))
	}
	var group sync.WaitGroup
	t.Cleanup(group.Wait)
	group.Go(func() { h.resolveRecords(t.Context(), workertest.Records(append(bodies, "slow")...)) })
	for count := range (chunks - 1) * workerconfig.WindowRecords {
		select {
		case <-stored:
		case <-time.After(workerconfig.DeadlineDefault / 2):
			t.Fatalf("%d responses are stored, want %d", count, (chunks-1)*workerconfig.WindowRecords)
		}
	}
}

func TestOnlyCheapCallsMayExceedTheCapacity(t *testing.T) {
	tier.Need(t, "python3")
	for name, tc := range map[string]struct {
		cfg     workerconfig.Config
		perLine time.Duration
		want    bool
	}{
		"only hits":      {want: true},
		"cheap":          {perLine: cheapCallThreshold, want: true},
		"merely quick":   {perLine: quickFrameThreshold},
		"capacity":       {cfg: workerconfig.Config{Capacity: 8}},
		"non-idempotent": {cfg: workerconfig.Config{NonIdempotent: true}},
	} {
		cfg := tc.cfg
		cfg.Exec, cfg.Function, cfg.Frame, cfg.Remember = []string{"tasks.py"}, &workerconfig.Function{Name: "f"}, true, workertest.FixedRemember(8)
		handler, err := newProgramHandler(cfg)
		if err != nil {
			t.Fatal(err)
		}
		h := handler.(*Handler)
		if h.setTimePerLine(tc.perLine); h.HasDefaultCapacity() != tc.want {
			t.Errorf("%s: got %t, want %t", name, !tc.want, tc.want)
		}
	}
}
