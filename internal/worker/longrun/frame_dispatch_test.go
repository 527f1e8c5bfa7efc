package longrun

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"weir/internal/base/platform"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// gatedProgram is a pool whose program handles one record at a time, and responds with its slot. For a record X, it
// creates the file began-X. If X starts with "slow", it then waits for the file release.
type gatedProgram struct {
	*FrameHandler
	t     *testing.T
	ctx   context.Context
	calls sync.WaitGroup
}

func startGated(t *testing.T, cfg workerconfig.Config) *gatedProgram {
	cfg.Dir = t.TempDir()
	cfg.Sh += workertest.FrameScript(`body=${line##*:\"}; body=${body%%\"*}; : >began-$body
		case $body in slow*) until [ -e release ]; do sleep 0.01; done;; esac
		echo "{\"id\":$id,\"body\":\"$WEIR_SLOT\",\"done\":true}"`)
	pool, ctx := startFrame(t, cfg)
	g := &gatedProgram{FrameHandler: pool, t: t, ctx: ctx}
	t.Cleanup(g.release)
	return g
}

// submitAsync submits records in the background. The result is valid after release.
func (g *gatedProgram) submitAsync(ctx context.Context, bodies ...string) *workertest.Results {
	b := workertest.NewResults(len(bodies))
	g.calls.Go(func() {
		if err := g.HandleRecords(ctx, workertest.Records(bodies...), b); err != nil {
			b.Nack(len(bodies)-1, err)
		}
	})
	return b
}

func (g *gatedProgram) release() {
	if err := os.WriteFile(filepath.Join(g.Dir, "release"), nil, 0o600); err != nil {
		g.t.Error(err)
	}
	g.calls.Wait()
}

func (g *gatedProgram) began() int {
	names, _ := filepath.Glob(filepath.Join(g.Dir, "began-*"))
	return len(names)
}

func (g *gatedProgram) await(what string, isTrue func() bool) {
	g.t.Helper()
	for !isTrue() {
		select {
		case <-g.ctx.Done():
			g.t.Fatalf("gave up waiting until %s; %d calls began", what, g.began())
		case <-time.After(time.Millisecond):
		}
	}
}

func handleOrFail(t *testing.T, ctx context.Context, pool *FrameHandler, records []stream.Record) *workertest.Results {
	t.Helper()
	b := workertest.NewResults(len(records))
	if err := pool.HandleRecords(ctx, records, b); err != nil {
		t.Fatal(err)
	}
	return b
}

func TestIdleProcessGetsTheRecord(t *testing.T) {
	t.Parallel()
	g := startGated(t, workerconfig.Config{Procs: 2})
	g.submitAsync(g.ctx, "slow")
	g.await("the slow call has begun", func() bool { return g.began() == 1 })
	for _, body := range workertest.Seq(20) {
		g.await("both want a task", func() bool { return g.Pool.SlotsWantingTasks() == 2 })
		if b := handleOrFail(t, g.ctx, g.FrameHandler, workertest.Records(body)); len(b.Nacks) > 0 {
			t.Fatalf("record %s waited behind the slow one: %s", body, b.Summary())
		}
	}
}

func TestGroupOfSlowRecordsIsShared(t *testing.T) {
	t.Parallel()
	g := startGated(t, workerconfig.Config{Procs: 3})
	g.submitAsync(g.ctx, "slow1", "slow2", "slow3", "slow4", "slow5", "slow6")
	g.await("each process has a call", func() bool { return g.began() == 3 })
}

// Only the record that is in the pipe still starts after its caller has given up.
func TestWaitingRecordsAreWithdrawn(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		cfg  workerconfig.Config
		want int
	}{
		"by default":         {workerconfig.Config{}, 2},
		"capacity of procs":  {workerconfig.Config{Capacity: 1}, 1},
		"not idempotent":     {workerconfig.Config{NonIdempotent: true, Capacity: 10}, 1},
		"during the loading": {workerconfig.Config{Sh: "until [ -e release ]; do sleep 0.01; done; "}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			if tc.want == 0 && !platform.HasCheapProcessState {
				t.Skip("this system needs the first byte of a record to see that a program is ready")
			}
			g := startGated(t, tc.cfg)
			ctx, cancel := context.WithCancel(g.ctx)
			b := g.submitAsync(ctx, "slow", "a", "b", "c", "d")
			g.await("the process is full", func() bool {
				if tc.want == 0 {
					return !g.Hungry() // The process has started.
				}
				return int(g.Calls().Made) >= tc.want && g.began() == 1
			})
			cancel()
			g.release()
			if g.began() != tc.want || int(g.Calls().Made) != tc.want || !errors.Is(b.Nacks[4], context.Canceled) {
				t.Errorf("%d calls began and %d were counted, want %d: %s", g.began(), g.Calls().Made, tc.want, b.Summary())
			}
			if got := handleOrFail(t, g.ctx, g.FrameHandler, workertest.Records("e")).Summary(); got != `"0"` {
				t.Errorf("the next record: got %s", got)
			}
		})
	}
}

// gatherScript responds only when it has read $WANT records.
var gatherScript = workertest.FrameScript(`set -- "$@" $id
	if [ $# = $WANT ]; then for id; do echo "{\"id\":$id,\"done\":true}"; done; set --; fi`)

func TestGatheringProgramFillsItsWindow(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		cfg              workerconfig.Config
		records, attempt int
	}{
		"the default window":         {workerconfig.Config{}, workerconfig.WindowRecords, 1},
		"a larger capacity":          {workerconfig.Config{Capacity: 200}, 200, 1},
		"a single attempt":           {workerconfig.Config{Attempts: 1}, 8, 1},
		"retries, without any crash": {workerconfig.Config{}, 8, 3},
	} {
		t.Run(name, func(t *testing.T) {
			tc.cfg.Sh, tc.cfg.Env = gatherScript, []string{"WANT=" + strconv.Itoa(tc.records)}
			pool, ctx := startFrame(t, tc.cfg)
			records := workertest.Records(workertest.Seq(tc.records)...)
			for i := range records {
				records[i].Attempt = tc.attempt
			}
			for range 2 {
				if b := handleOrFail(t, ctx, pool, records); len(b.Nacks) > 0 {
					t.Fatalf("%d records failed, the first with %v", len(b.Nacks), b.Nacks[0])
				}
			}
		})
	}
}

// Records may reach their last attempt on other nodes, or by errors, and then share a process that one of them kills.
func TestSharedCrashUsesNoLastAttempt(t *testing.T) {
	t.Parallel()
	pool, ctx := startFrame(t, workerconfig.Config{Dir: t.TempDir(), Sh: `if mkdir first; then read -r a; read -r b; exit 3; fi 2>&-; ` +
		workertest.FrameScript(`case $line in *bad*) exit 3;; esac; echo "{\"id\":$id,\"done\":true}"`)})
	records := workertest.Records("bad", "good")
	for i := range records {
		records[i].ID.Seq, records[i].Attempt = uint64(i), stream.AttemptsDefault
	}
	if b := handleOrFail(t, ctx, pool, records); !stream.IsDeferred(b.Nacks[0]) || !stream.IsDeferred(b.Nacks[1]) {
		t.Fatalf("got %s, want both deferred", b.Summary())
	}
	if b := handleOrFail(t, ctx, pool, records); len(b.Nacks) != 1 || b.Nacks[0] == nil || stream.IsDeferred(b.Nacks[0]) {
		t.Errorf("got %s, want only the first to fail for good", b.Summary())
	}
}

// A synchronous function has no record in its pipe, and the calls of an async one overlap.
func TestFunctionGetsWhatItCanStart(t *testing.T) {
	t.Parallel()
	const python = "%s f(n):\n open(f'began-{n}', 'w')\n while not os.path.exists('release'): %s(0.01)"
	const js = `import fs from "node:fs"; import { setTimeout } from "node:timers/promises";
		export %s f(n) { fs.writeFileSync("began-" + n, ""); while (!fs.existsSync("release")) %s; }`
	for _, tc := range []struct {
		name, source string
		want         int
	}{
		{"plain.py", fmt.Sprintf(python, "def", "time.sleep"), 1},
		{"coroutine.py", fmt.Sprintf(python, "async def", "await asyncio.sleep"), 3},
		{"plain.mjs", fmt.Sprintf(js, "function", ""), 1},
		{"promise.mjs", fmt.Sprintf(js, "async function", "await setTimeout(10)"), 3},
		{"generator.mjs", fmt.Sprintf(js, "async function*", "await setTimeout(10)"), 3},
	} {
		t.Run(tc.name, func(t *testing.T) {
			g := startFunctionRole(t, workerconfig.Config{}, tc.source)
			ctx, cancel := context.WithCancel(g.ctx)
			b := g.submitAsync(ctx, "1", "2", "3")
			g.await("the calls have begun", func() bool { return g.began() == tc.want })
			cancel()
			g.release()
			if g.began() != tc.want || len(b.Nacks) != 3-tc.want || g.IsSequential() != (tc.want == 1) {
				t.Errorf("%d calls began, want %d; sequential: %v; %s", g.began(), tc.want, g.IsSequential(), b.Summary())
			}
		})
	}
}
