package remember

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/internal/responsecache"
	"weir/internal/worker/callee"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// runCachingHandler runs a handler until the test ends.
func runCachingHandler(t *testing.T, handler stream.Handler, err error, open responsecache.Opener) *Handler {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	h := handler.(*Handler)
	h.Remember(open)
	var group sync.WaitGroup
	group.Go(func() { _ = h.Run(t.Context()) })
	t.Cleanup(group.Wait)
	return h
}

// handleAndSummarize handles a record, and returns its outputs or its error as text.
func handleAndSummarize(t *testing.T, h *Handler, r stream.Record) string {
	em := new(workertest.Emitter)
	if err := h.HandleOne(t.Context(), r, em); err != nil {
		return "failed"
	}
	return workertest.Format(em)
}

// Each target responds to a line with the number of the call, and fails on the line "bad".
func TestRememberCallsOnceForEachLine(t *testing.T) {
	const count = `n=$(($(cat n) + 1)); echo $n >n; `
	const line = count + `[ "$l" = bad ] && exit 65; echo "$l$n"`
	const frame = `while read -r l; do ` + count + `id=${l#*:}; id=${id%%,*}; l=${l#*'"body":"'}; l=${l%%'"'*}
		if [ $l = bad ]; then echo '{"id":'$id',"error":"no","poison":true}'; else echo '{"id":'$id',"body":"'$l$n'","done":true}'; fi; done`
	batch := &workerconfig.Batch{Lines: 1, Wait: time.Millisecond}
	programs := map[string]workerconfig.Config{
		"each":        {Sh: `read l; ` + line},
		"line":        {Sh: `while read l; do ` + line + `; done`, Line: true},
		"frame":       {Sh: frame, Frame: true},
		"line batch":  {Sh: `while read size; do read l; ` + line + `; done`, Line: true, Batch: batch},
		"frame batch": {Sh: frame, Frame: true, Batch: batch},
	}
	check := func(t *testing.T, h *Handler, joined string) {
		for _, step := range [][2]string{{"a", `"a1"`}, {"a", `"a1"`}, {"bad", "failed"}, {"bad", "failed"}, {"b\na\nb", joined}} {
			if got := handleAndSummarize(t, h, workertest.Record(step[0])); got != step[1] {
				t.Errorf("%q gave %s, want %s", step[0], got, step[1])
			}
		}
		if got := h.Calls(); got.Made != 4 || got.Remembered != 3 {
			t.Errorf("got %+v, want 4 made and 3 remembered", got)
		}
	}
	for name, cfg := range programs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg.Dir, cfg.Procs, cfg.Remember = t.TempDir(), 1, workertest.FixedRemember(1)
			writeScript(t, filepath.Join(cfg.Dir, "n"), "0")
			handler, err := newProgramHandler(cfg)
			joined := `"b4\na1\nb4"`
			if cfg.Frame {
				joined = `"b4""a1""b4"`
			}
			check(t, runCachingHandler(t, handler, err, workertest.NewCache().Open), joined)
		})
	}
	for name, batch := range map[string]*workerconfig.Batch{"http": nil, "http batch": batch} {
		t.Run(name, func(t *testing.T) {
			handler, err := newEndpointHandler(workerconfig.HTTPConfig{URL: startCountingServer(t), Batch: batch, Remember: workertest.FixedRemember(4)})
			check(t, runCachingHandler(t, handler, err, workertest.NewCache().Open), `"b4\na1\nb4"`)
		})
	}
}

// startCountingServer starts an endpoint that responds to a line with the number of the request, and rejects the line
// "bad".
func startCountingServer(t *testing.T) string {
	var requests atomic.Int64
	return workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		line := strings.TrimSpace(string(body))
		if line == "bad" {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
		fmt.Fprintf(w, "%s%d\n", line, requests.Add(1))
	})
}

func writeScript(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestRememberKeepsTheOtherLinesOfAFailedBlock(t *testing.T) {
	handler, err := newProgramHandler(workerconfig.Config{Sh: `read l; [ $l != bad ] && echo $l`, Attempts: 2, Remember: workertest.FixedRemember(1)})
	h := runCachingHandler(t, handler, err, workertest.NewCache().Open)
	r := workertest.Record("bad\n1\n2\n3\n4\n5")
	first := handleAndSummarize(t, h, r)
	made := h.Calls().Made
	r.Attempt++
	const want = `"1\n2\n3\n4\n5"dead1:"bad"`
	if got := handleAndSummarize(t, h, r); first != "failed" || made != 6 || got != want || h.Calls() != (responsecache.Calls{Made: 7, Remembered: 5}) {
		t.Errorf("got %s after %d calls, and then %s with %+v; want a failure after 6, and then %s with one more", first, made, got, h.Calls(), want)
	}
}

// Fast lines are coalesced into shared tasks, and a bad line does not fail the others.
func TestFastLinesShareATask(t *testing.T) {
	handler, err := newProgramHandler(workerconfig.Config{Sh: `while read l; do [ $l = 90 ] && exit 65; echo $l; done`, Line: true, Procs: 1, Remember: workertest.FixedRemember(1)})
	h := runCachingHandler(t, handler, err, workertest.NewCache().Open)
	good := &lineRequest{record: workertest.Record("1")}
	bad := &lineRequest{record: workertest.Record("90")}
	h.coalescer.waiting = make(chan waitingLine, 1) // buffered, so that the second line is certain to be waiting
	p := waitingLine{good, make(chan bool, 1)}
	for _, own := range []*lineRequest{{record: workertest.Record("2")}, bad} {
		h.coalescer.nanosPerLine.Store(1)
		h.coalescer.waiting <- p
		alone, err := h.coalescer.callWithWaiters(t.Context(), own)
		if answered := <-p.succeeded; alone || answered != (own != bad) || answered != (err == nil) {
			t.Errorf("with %s: alone %v, answered %v, %v", own.record.Body, alone, answered, err)
		}
	}
	h.coalescer.waiting = make(chan waitingLine)
	var lines sync.WaitGroup
	for _, line := range workertest.Seq(100) {
		lines.Go(func() {
			if got := handleAndSummarize(t, h, workertest.Record(line)); got != `"`+line+`"` && line != "90" || line == "90" && got != "failed" {
				t.Errorf("line %s gave %s", line, got)
			}
		})
	}
	lines.Wait()
}

// A response that cannot be merged is a failure, so a replay of its dead letter must make a new call.
func TestRememberDoesNotCacheUnmergeableResponse(t *testing.T) {
	memory := workertest.NewCache()
	handler, err := newEndpointHandler(workerconfig.HTTPConfig{URL: startCountingServer(t), Document: &workerconfig.Document{Merge: true}, Remember: workertest.FixedRemember(1)})
	got := handleAndSummarize(t, runCachingHandler(t, handler, err, memory.Open), workertest.Record(`{"a":1}`))
	if got != "failed" || len(memory.Responses)+len(memory.KeyLocks) > 0 {
		t.Errorf("got %s, %d answers and %d holds; want a failure and none", got, len(memory.Responses), len(memory.KeyLocks))
	}
}

func TestSlowStoreDelaysOutputsButNotCalls(t *testing.T) {
	memory := workertest.NewCache()
	var storing sync.WaitGroup
	storing.Add(3)
	em := new(workertest.Emitter)
	memory.BeforeStore = func() {
		if got := workertest.Format(em); got != "" {
			t.Errorf("%s went on before it was stored", got)
		}
		storing.Done()
		storing.Wait() // all three calls are made while the first response waits to be stored
	}
	handler, err := newEndpointHandler(workerconfig.HTTPConfig{URL: startCountingServer(t), Capacity: 1, Remember: workertest.FixedRemember(1)})
	h := runCachingHandler(t, handler, err, memory.Open)
	var lines sync.WaitGroup
	for _, line := range []string{"a", "b", "c"} {
		lines.Go(func() { _ = h.HandleOne(t.Context(), workertest.Record(line), em) })
	}
	lines.Wait()
}

// successCounter is a breaker.Guard that counts the successful calls.
type successCounter struct {
	fixedGuard
	successes int
}

func (c *successCounter) Succeeded(*stream.Record) { c.successes++ }

// A success that waited for a slow store would close a breaker that later calls have opened.
func TestSuccessIsReportedBeforeItIsStored(t *testing.T) {
	memory, guard, beforeStore := workertest.NewCache(), new(successCounter), 0
	memory.BeforeStore = func() { beforeStore = guard.successes }
	handler, err := newEndpointHandler(workerconfig.HTTPConfig{URL: startCountingServer(t), Capacity: 1, Remember: workertest.FixedRemember(1)})
	h := runCachingHandler(t, handler, err, memory.Open)
	for range 2 { // The second is a cache hit.
		if err := h.HandleOne(breaker.WithGuard[stream.Record](t.Context(), guard), workertest.Record("a"), new(workertest.Emitter)); err != nil {
			t.Fatal(err)
		}
	}
	if beforeStore != 1 || guard.successes != 1 {
		t.Errorf("got %d successes before the store and %d in all, want 1 and 1", beforeStore, guard.successes)
	}
}

// A crash would repeat every call whose response is not stored yet.
func TestSlowCallIsInFlightUntilStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var unstored atomic.Int32
		memory := workertest.NewCache()
		memory.BeforeStore = func() {
			time.Sleep(10 * time.Millisecond) // virtual time
			unstored.Add(-1)
		}
		h := newCachingHandler(new(callee.Role), *workertest.FixedRemember(2), nil, nil)
		h.Remember(memory.Open)
		h.call = func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			if n := unstored.Add(1); n > 2 {
				t.Errorf("%d calls have no stored answer, want at most 2", n)
			}
			return wait.Sleep(ctx, time.Second)
		}
		var lines sync.WaitGroup
		for _, line := range workertest.Seq(6) {
			lines.Go(func() { h.resolve(t.Context(), &lineRequest{record: workertest.Record(line)}) })
		}
		lines.Wait()
	})
}

// unreachableCache is an empty cache that stops replying once lost is set.
type unreachableCache struct {
	responsecache.Memory // nil; only a cache with responses needs the other methods

	lost atomic.Bool
}

func (m *unreachableCache) Recall(ctx context.Context, _ responsecache.Key) ([]byte, bool, error) {
	_, err := m.Store(ctx, responsecache.Key{}, nil)
	return nil, false, err
}

func (m *unreachableCache) Store(ctx context.Context, _ responsecache.Key, text []byte) ([]byte, error) {
	if m.lost.Load() {
		<-ctx.Done()
	}
	return text, ctx.Err()
}

func (*unreachableCache) Release(responsecache.Key) {}

func TestNoCallStartsWhileCacheIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := new(unreachableCache)
		h := newCachingHandler(new(callee.Role), *workertest.FixedRemember(2), nil, nil)
		h.Remember(func(responsecache.Decider, time.Duration) responsecache.Memory { return memory })
		var calls atomic.Int32
		h.call = func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			calls.Add(1)
			return wait.Sleep(ctx, time.Second)
		}
		for _, line := range workertest.Seq(20) {
			go h.resolve(t.Context(), &lineRequest{record: workertest.Record(line)})
		}
		synctest.Wait()
		memory.lost.Store(true)
		time.Sleep(time.Minute) // virtual time
		if got := calls.Load(); got != 2 {
			t.Errorf("got %d calls, want the 2 that were in flight", got)
		}
	})
}

// rememberByScript returns a cache configuration whose fingerprint is a script's text. Each text gets its own cache.
func rememberByScript(path string) (*workerconfig.Remember, responsecache.Opener, map[[16]byte]*workertest.Cache) {
	read := func() (text [16]byte) {
		all, _ := os.ReadFile(path)
		copy(text[:], all)
		return text
	}
	decide := func() responsecache.Decider {
		before := read()
		return responsecache.Decider{Digest: before, Changed: func() string { return map[bool]string{true: path}[read() != before] }}
	}
	memories := make(map[[16]byte]*workertest.Cache)
	open := func(d responsecache.Decider, _ time.Duration) responsecache.Memory {
		if memories[d.Digest] == nil {
			memories[d.Digest] = workertest.NewCache()
		}
		return memories[d.Digest]
	}
	return &workerconfig.Remember{Calls: 1, Decide: decide}, open, memories
}

func TestResponseIsNotCachedUnderEditedScript(t *testing.T) {
	const stays = `. ./v; while read l; do [ $l = exit ] && exit 65; echo $v; done`
	for name, cfg := range map[string]workerconfig.Config{"each": {Sh: `. ./v; echo $v`}, "line": {Sh: stays, Line: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg.Dir, cfg.Procs = t.TempDir(), 2
			script := filepath.Join(cfg.Dir, "v")
			writeScript(t, script, "v=old")
			remember, open, memories := rememberByScript(script)
			cfg.Remember = remember
			handler, err := newProgramHandler(cfg)
			h := runCachingHandler(t, handler, err, open)
			for i, line := range []string{"a", "b", "edit", "c", "exit", "d", "e", "f", "g"} {
				if line == "edit" {
					writeScript(t, script, "v=new")
				}
				r := workertest.Record(line)
				r.KeySlot = 1 + i%2
				handleAndSummarize(t, h, r)
			}
			for digest, memory := range memories {
				for _, stored := range memory.Responses {
					if !strings.Contains(string(stored), string(digest[2:5])) {
						t.Errorf("the answer %q is stored under %s", stored, digest[:5])
					}
				}
			}
			if memory := memories[[16]byte{'v', '=', 'n', 'e', 'w'}]; memory == nil || len(memory.Responses) < 2 {
				t.Error("the answers of the new script are not stored")
			}
		})
	}
}

func TestAProgramThatWritesItsOwnFileIsStopped(t *testing.T) {
	dir := t.TempDir()
	settings, open, _ := rememberByScript(filepath.Join(dir, "calls"))
	handler, err := newProgramHandler(workerconfig.Config{Sh: `echo >>calls`, Dir: dir, Remember: settings})
	h := runCachingHandler(t, handler, err, open)
	for range maxUnusedVersions + 1 {
		err = h.HandleOne(t.Context(), workertest.Record("a"), new(workertest.Emitter))
	}
	if stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), "calls changes with each call") {
		t.Errorf("got %v, want a refusal that names the file", err)
	}
}

func TestCacheKeys(t *testing.T) {
	with := func(key, name, value string) *stream.Record {
		return &stream.Record{Out: stream.Out{Body: []byte("a"), Key: []byte(key), Header: map[string]string{name: value}}}
	}
	plain := workertest.Record("a")
	each, frame := visibleFields{Headers: true}, visibleFields{Headers: true, Key: true}
	if got := fmt.Sprintf("%x", each.CacheKey(&plain)); got != "16b7de529da4f96b7610c3a1a2b6fe66" {
		t.Errorf("the key is %s: another one than in the last release loses all answers", got)
	}
	for _, c := range []struct {
		sees visibleFields
		r    *stream.Record
		same bool
	}{
		{each, with("k", "weir-job", "7"), true},
		{each, with("", "mtime", "now"), true},
		{each, with("", "path", "a.txt"), false},
		{visibleFields{}, with("k", "path", "a.txt"), true},
		{visibleFields{}, with("", stream.HeaderRecord, stream.RecordFile), false},
		{frame, with("k", "weir-job", "7"), false},
		{frame, &stream.Record{Out: plain.Out, Parts: []stream.Record{plain}}, false},
	} {
		if same := c.sees.CacheKey(c.r) == c.sees.CacheKey(&plain); same != c.same {
			t.Errorf("with %+v, %+v has the key of the plain line: %v, want %v", c.sees, c.r, same, c.same)
		}
	}
}

func TestCachedResponseTakesHeadersOfNewRecord(t *testing.T) {
	first := &stream.Record{Out: stream.Out{Key: []byte("k1"), Header: map[string]string{"weir-job": "1", "gone": "x"}}}
	next := &stream.Record{Out: stream.Out{Key: []byte("k2"), Header: map[string]string{"weir-job": "2", "gone": "x"}}}
	stored := callee.EncodeOutputs([]stream.Out{
		{Body: []byte("a"), Key: first.Key, Header: first.Header},
		{Body: []byte("b"), Key: []byte("own"), Header: map[string]string{"weir-job": "1", "new": "y"}, Port: "p"},
	}, first)
	if want := "\x00\x01a\a\x01b\x01p\x03own\x01\x04gone\x00\x01\x03new\x01y"; string(stored) != want {
		t.Errorf("stored %q, want %q", stored, want)
	}
	want := []stream.Out{
		{Body: []byte("a"), Key: next.Key, Header: next.Header},
		{Body: []byte("b"), Key: []byte("own"), Header: map[string]string{"weir-job": "2", "new": "y"}, Port: "p"},
	}
	if got, err := callee.DecodeOutputs(stored, next); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func FuzzDecodeAnswer(f *testing.F) {
	f.Add([]byte("\x00\x01a\a\x01b\x01p\x03own\x01\x04gone\x00\x01\x03new\x01y"))
	r := &stream.Record{Out: stream.Out{Key: []byte("k"), Header: map[string]string{"gone": "x"}}}
	f.Fuzz(func(t *testing.T, stored []byte) {
		outs, err := callee.DecodeOutputs(stored, r)
		if err != nil {
			return
		}
		again, err := callee.DecodeOutputs(callee.EncodeOutputs(outs, r), r)
		if err != nil || fmt.Sprintf("%q", again) != fmt.Sprintf("%q", outs) {
			t.Errorf("got %q, %v; want %q", again, err, outs)
		}
	})
}

func newProgramHandler(cfg workerconfig.Config) (stream.Handler, error) {
	docs, err := docmerge.NewProgramSplitter(cfg)
	if err != nil {
		return nil, err
	}
	role, err := callee.NewProgram(cfg)
	if err != nil {
		return nil, err
	}
	return ForProgram(role, cfg, docs), nil
}

func newEndpointHandler(cfg workerconfig.HTTPConfig) (stream.Handler, error) {
	target, err := endpoint.NewHandler(cfg)
	if err != nil {
		return nil, err
	}
	return ForEndpoint(target), nil
}
