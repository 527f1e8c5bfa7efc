package worker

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
	"weir/internal/responsecache"
	"weir/stream"
)

// mapMemory is an responsecache.Memory.
type mapMemory struct {
	storing func() // It is called before each Store, unless it is nil.

	mu      sync.Mutex
	answers map[answer.Key][]byte
	holds   map[answer.Key]chan struct{}
}

func newMapMemory() *mapMemory {
	return &mapMemory{answers: make(map[answer.Key][]byte), holds: make(map[answer.Key]chan struct{})}
}

func (m *mapMemory) Recall(ctx context.Context, key answer.Key) ([]byte, bool, error) {
	for {
		m.mu.Lock()
		stored, found := m.answers[key]
		held := m.holds[key]
		if !found && held == nil {
			m.holds[key] = make(chan struct{})
		}
		m.mu.Unlock()
		if found || held == nil {
			return stored, found, nil
		}
		if err := wait.For(ctx, held); err != nil {
			return nil, false, err
		}
	}
}

func (m *mapMemory) Store(_ context.Context, key answer.Key, text []byte) ([]byte, error) {
	if m.storing != nil {
		m.storing()
	}
	m.mu.Lock()
	m.answers[key] = text
	m.mu.Unlock()
	m.Release(key)
	return text, nil
}

func (m *mapMemory) Release(key answer.Key) {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.holds[key])
	delete(m.holds, key)
}

func unchanging(calls int) *Remember {
	return &Remember{Calls: calls, Decide: func() answer.Decider { return answer.Decider{Changed: func() string { return "" }} }}
}

// runRememberer runs a handler until the test ends.
func runRememberer(t *testing.T, handler stream.Handler, err error, open answer.Opener) *rememberer {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	h := handler.(*rememberer)
	h.Remember(open)
	var group sync.WaitGroup
	group.Go(func() { _ = h.Run(t.Context()) })
	t.Cleanup(group.Wait)
	return h
}

func (m *mapMemory) open([16]byte, time.Duration) answer.Memory { return m }

// answerOf returns what comes of a record, or the error.
func answerOf(t *testing.T, h *rememberer, r stream.Record) string {
	em := new(fakeEmitter)
	if err := h.handle(t.Context(), r, em); err != nil {
		return "failed"
	}
	return bodies(em)
}

// Each target answers a line with the number of its call, and fails on the line bad.
func TestRememberAsksOnceForEachLine(t *testing.T) {
	const count = `n=$(($(cat n) + 1)); echo $n >n; `
	const line = count + `[ "$l" = bad ] && exit 65; echo "$l$n"`
	const frame = `while read -r l; do ` + count + `id=${l#*:}; id=${id%%,*}; l=${l#*'"body":"'}; l=${l%%'"'*}
		if [ $l = bad ]; then echo '{"id":'$id',"error":"no","poison":true}'; else echo '{"id":'$id',"body":"'$l$n'","done":true}'; fi; done`
	batch := &Batch{Lines: 1, Wait: time.Millisecond}
	programs := map[string]Config{
		"each":        {Sh: `read l; ` + line},
		"line":        {Sh: `while read l; do ` + line + `; done`, Line: true},
		"frame":       {Sh: frame, Frame: true},
		"line batch":  {Sh: `while read size; do read l; ` + line + `; done`, Line: true, Batch: batch},
		"frame batch": {Sh: frame, Frame: true, Batch: batch},
	}
	check := func(t *testing.T, h *rememberer, joined string) {
		for _, step := range [][2]string{{"a", `"a1"`}, {"a", `"a1"`}, {"bad", "failed"}, {"bad", "failed"}, {"b\na\nb", joined}} {
			if got := answerOf(t, h, record(step[0])); got != step[1] {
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
			cfg.Dir, cfg.Procs, cfg.Remember = t.TempDir(), 1, unchanging(1)
			writeScript(t, filepath.Join(cfg.Dir, "n"), "0")
			handler, err := New(cfg)
			joined := `"b4\na1\nb4"`
			if cfg.Frame {
				joined = `"b4""a1""b4"`
			}
			check(t, runRememberer(t, handler, err, newMapMemory().open), joined)
		})
	}
	for name, batch := range map[string]*Batch{"http": nil, "http batch": batch} {
		t.Run(name, func(t *testing.T) {
			handler, err := HTTP(HTTPConfig{URL: numbering(t), Batch: batch, Remember: unchanging(4)})
			check(t, runRememberer(t, handler, err, newMapMemory().open), `"b4\na1\nb4"`)
		})
	}
}

// numbering is an endpoint that answers a line with the number of the request, and refuses the line bad.
func numbering(t *testing.T) string {
	var requests atomic.Int64
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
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
	handler, err := New(Config{Sh: `read l; [ $l != bad ] && echo $l`, Attempts: 2, Remember: unchanging(1)})
	h := runRememberer(t, handler, err, newMapMemory().open)
	r := record("bad\n1\n2\n3\n4\n5")
	first := answerOf(t, h, r)
	made := h.Calls().Made
	r.Attempt++
	const want = `"1\n2\n3\n4\n5"dead1:"bad"`
	if got := answerOf(t, h, r); first != "failed" || made != 6 || got != want || h.Calls() != (answer.Calls{Made: 7, Remembered: 5}) {
		t.Errorf("got %s after %d calls, and then %s with %+v; want a failure after 6, and then %s with one more", first, made, got, h.Calls(), want)
	}
}

// Quick lines share jobs, and a bad one takes no other with it.
func TestQuickLinesShareAJob(t *testing.T) {
	handler, err := New(Config{Sh: `while read l; do [ $l = 90 ] && exit 65; echo $l; done`, Line: true, Procs: 1, Remember: unchanging(1)})
	h := runRememberer(t, handler, err, newMapMemory().open)
	good := &askedLine{record: record("1")}
	bad := &askedLine{record: record("90")}
	h.shared.waiting = make(chan passenger, 1) // So the passenger is sure to wait.
	p := passenger{good, make(chan bool, 1)}
	for _, own := range []*askedLine{{record: record("2")}, bad} {
		h.shared.lineTook.Store(1)
		h.shared.waiting <- p
		alone, err := h.shared.call(t.Context(), own)
		if answered := <-p.answered; alone || answered != (own != bad) || answered != (err == nil) {
			t.Errorf("with %s: alone %v, answered %v, %v", own.record.Body, alone, answered, err)
		}
	}
	h.shared.waiting = make(chan passenger)
	var lines sync.WaitGroup
	for _, line := range seq(100) {
		lines.Go(func() {
			if got := answerOf(t, h, record(line)); got != `"`+line+`"` && line != "90" || line == "90" && got != "failed" {
				t.Errorf("line %s gave %s", line, got)
			}
		})
	}
	lines.Wait()
}

// An answer that cannot be merged is a failure, and a replay of its dead letter must ask again.
func TestRememberForgetsWhatCannotBeMerged(t *testing.T) {
	memory := newMapMemory()
	handler, err := HTTP(HTTPConfig{URL: numbering(t), Document: &Document{Merge: true}, Remember: unchanging(1)})
	got := answerOf(t, runRememberer(t, handler, err, memory.open), record(`{"a":1}`))
	if got != "failed" || len(memory.answers)+len(memory.holds) > 0 {
		t.Errorf("got %s, %d answers and %d holds; want a failure and none", got, len(memory.answers), len(memory.holds))
	}
}

func TestAnAnswerWaitsForTheStoreButNoCallDoes(t *testing.T) {
	memory := newMapMemory()
	var storing sync.WaitGroup
	storing.Add(3)
	em := new(fakeEmitter)
	memory.storing = func() {
		if got := bodies(em); got != "" {
			t.Errorf("%s went on before it was stored", got)
		}
		storing.Done()
		storing.Wait() // All three calls are made while the first answer waits.
	}
	handler, err := HTTP(HTTPConfig{URL: numbering(t), Capacity: 1, Remember: unchanging(1)})
	h := runRememberer(t, handler, err, memory.open)
	var lines sync.WaitGroup
	for _, line := range []string{"a", "b", "c"} {
		lines.Go(func() { _ = h.handle(t.Context(), record(line), em) })
	}
	lines.Wait()
}

// A kill would repeat each call whose answer is not stored yet.
func TestSlowCallIsInFlightUntilStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var unstored atomic.Int32
		memory := newMapMemory()
		memory.storing = func() {
			time.Sleep(10 * time.Millisecond) // of virtual time
			unstored.Add(-1)
		}
		h := newRememberer(new(program), *unchanging(2), nil, nil)
		h.Remember(memory.open)
		h.call = func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			if n := unstored.Add(1); n > 2 {
				t.Errorf("%d calls have no stored answer, want at most 2", n)
			}
			return wait.Sleep(ctx, time.Second)
		}
		var lines sync.WaitGroup
		for _, line := range seq(6) {
			lines.Go(func() { h.ask(t.Context(), &askedLine{record: record(line)}) })
		}
		lines.Wait()
	})
}

// lostMemory has no answers, and stops replying when it is lost.
type lostMemory struct {
	lost atomic.Bool
}

func (m *lostMemory) Recall(ctx context.Context, _ answer.Key) ([]byte, bool, error) {
	_, err := m.Store(ctx, answer.Key{}, nil)
	return nil, false, err
}

func (m *lostMemory) Store(ctx context.Context, _ answer.Key, text []byte) ([]byte, error) {
	if m.lost.Load() {
		<-ctx.Done()
	}
	return text, ctx.Err()
}

func (*lostMemory) Release(answer.Key) {}

func TestNoCallBeginsAfterTheStoreHasGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := new(lostMemory)
		h := newRememberer(new(program), *unchanging(2), nil, nil)
		h.Remember(func([16]byte, time.Duration) answer.Memory { return memory })
		var calls atomic.Int32
		h.call = func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			calls.Add(1)
			return wait.Sleep(ctx, time.Second)
		}
		for _, line := range seq(20) {
			go h.ask(t.Context(), &askedLine{record: record(line)})
		}
		synctest.Wait()
		memory.lost.Store(true)
		time.Sleep(time.Minute) // of virtual time
		if got := calls.Load(); got != 2 {
			t.Errorf("got %d calls, want the 2 that were in flight", got)
		}
	})
}

// scriptDecider decides by the text of a script. Each text has its own memory.
func scriptDecider(path string) (*Remember, answer.Opener, map[[16]byte]*mapMemory) {
	read := func() (text [16]byte) {
		all, _ := os.ReadFile(path)
		copy(text[:], all)
		return text
	}
	decide := func() answer.Decider {
		before := read()
		return answer.Decider{Digest: before, Changed: func() string { return map[bool]string{true: path}[read() != before] }}
	}
	memories := make(map[[16]byte]*mapMemory)
	open := func(digest [16]byte, _ time.Duration) answer.Memory {
		if memories[digest] == nil {
			memories[digest] = newMapMemory()
		}
		return memories[digest]
	}
	return &Remember{Calls: 1, Decide: decide}, open, memories
}

func TestNoAnswerIsStoredUnderAnotherScript(t *testing.T) {
	const stays = `. ./v; while read l; do [ $l = exit ] && exit 65; echo $v; done`
	for name, cfg := range map[string]Config{"each": {Sh: `. ./v; echo $v`}, "line": {Sh: stays, Line: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg.Dir, cfg.Procs = t.TempDir(), 2
			script := filepath.Join(cfg.Dir, "v")
			writeScript(t, script, "v=old")
			remember, open, memories := scriptDecider(script)
			cfg.Remember = remember
			handler, err := New(cfg)
			h := runRememberer(t, handler, err, open)
			for i, line := range []string{"a", "b", "edit", "c", "exit", "d", "e", "f", "g"} {
				if line == "edit" {
					writeScript(t, script, "v=new")
				}
				r := record(line)
				r.KeySlot = 1 + i%2
				answerOf(t, h, r)
			}
			for digest, memory := range memories {
				for _, stored := range memory.answers {
					if !strings.Contains(string(stored), string(digest[2:5])) {
						t.Errorf("the answer %q is stored under %s", stored, digest[:5])
					}
				}
			}
			if memory := memories[[16]byte{'v', '=', 'n', 'e', 'w'}]; memory == nil || len(memory.answers) < 2 {
				t.Error("the answers of the new script are not stored")
			}
		})
	}
}

func TestAProgramThatWritesItsOwnFileIsStopped(t *testing.T) {
	dir := t.TempDir()
	remember, open, _ := scriptDecider(filepath.Join(dir, "calls"))
	handler, err := New(Config{Sh: `echo >>calls`, Dir: dir, Remember: remember})
	h := runRememberer(t, handler, err, open)
	for range uselessEditionsMax + 1 {
		err = h.handle(t.Context(), record("a"), new(fakeEmitter))
	}
	if stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), "calls changes with each call") {
		t.Errorf("got %v, want a refusal that names the file", err)
	}
}

func TestKeysOfAnswers(t *testing.T) {
	with := func(key, name, value string) *stream.Record {
		return &stream.Record{Out: stream.Out{Body: []byte("a"), Key: []byte(key), Header: map[string]string{name: value}}}
	}
	plain := record("a")
	each, frame := sight{headers: true}, sight{headers: true, key: true}
	if got := fmt.Sprintf("%x", each.keyOf(&plain)); got != "16b7de529da4f96b7610c3a1a2b6fe66" {
		t.Errorf("the key is %s: another one than in the last release loses all answers", got)
	}
	for _, c := range []struct {
		sees sight
		r    *stream.Record
		same bool
	}{
		{each, with("k", "weir-job", "7"), true},
		{each, with("", "mtime", "now"), true},
		{each, with("", "path", "a.txt"), false},
		{sight{}, with("k", "path", "a.txt"), true},
		{sight{}, with("", stream.HeaderRecord, stream.RecordFile), false},
		{frame, with("k", "weir-job", "7"), false},
		{frame, &stream.Record{Out: plain.Out, Parts: []stream.Record{plain}}, false},
	} {
		if same := c.sees.keyOf(c.r) == c.sees.keyOf(&plain); same != c.same {
			t.Errorf("with %+v, %+v has the key of the plain line: %v, want %v", c.sees, c.r, same, c.same)
		}
	}
}

func TestAnAnswerTakesTheHeadersOfItsNextRecord(t *testing.T) {
	first := &stream.Record{Out: stream.Out{Key: []byte("k1"), Header: map[string]string{"weir-job": "1", "gone": "x"}}}
	next := &stream.Record{Out: stream.Out{Key: []byte("k2"), Header: map[string]string{"weir-job": "2", "gone": "x"}}}
	stored := encodeAnswer([]stream.Out{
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
	if got, err := decodeAnswer(stored, next); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func FuzzDecodeAnswer(f *testing.F) {
	f.Add([]byte("\x00\x01a\a\x01b\x01p\x03own\x01\x04gone\x00\x01\x03new\x01y"))
	r := &stream.Record{Out: stream.Out{Key: []byte("k"), Header: map[string]string{"gone": "x"}}}
	f.Fuzz(func(t *testing.T, stored []byte) {
		outs, err := decodeAnswer(stored, r)
		if err != nil {
			return
		}
		again, err := decodeAnswer(encodeAnswer(outs, r), r)
		if err != nil || fmt.Sprintf("%q", again) != fmt.Sprintf("%q", outs) {
			t.Errorf("got %q, %v; want %q", again, err, outs)
		}
	})
}
