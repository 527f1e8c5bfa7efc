package remember

import (
	"maps"
	"testing"

	"weir/internal/record/brokermsg"
	"weir/internal/responsecache"
	"weir/internal/worker/callee"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func TestAcceptRepairsTheCache(t *testing.T) {
	url, cache := startCountingServer(t), workertest.NewCache()
	for _, step := range []struct{ accept, line, want string }{
		{"", "a", `"a1"`}, {"", "b", `"b2"`},
		{`. != "a1"`, "a", `"a3"`}, {`. != "a1"`, "b", `"b2"`},
		{"false", "a", "failed"}, {"false", "c", "failed"}, // A wrong filter destroys nothing, and nothing that it rejects is stored.
		{"", "a", `"a3"`}, {"", "c", `"c6"`},
	} {
		handler, err := newEndpointHandler(workerconfig.HTTPConfig{URL: url, Accept: step.accept, Remember: workertest.FixedRemember(1)})
		if got := handleAndSummarize(t, runCachingHandler(t, handler, err, cache.Open), workertest.Record(step.line)); got != step.want {
			t.Errorf("%+v: got %s", step, got)
		}
	}
}

func TestReplayReplacesCachedResponse(t *testing.T) {
	cache := workertest.NewCache()
	handler, err := newEndpointHandler(workerconfig.HTTPConfig{URL: startCountingServer(t), Role: "model", Remember: workertest.FixedRemember(1)})
	h := runCachingHandler(t, handler, err, cache.Open)
	for _, step := range []struct {
		replay           uint64 // the generation of the replay; 0 for a record from a tap
		from, body, want string
	}{
		{0, "in", "a", `"a1"`},
		{1, "upstream", "a", `"a1"`},
		{1, "", "a\na", `"a1\na1"`},
		{1, "", "a", `"a2"`}, {1, "", "a", `"a2"`}, {0, "in", "a", `"a2"`},
		{2, "", "a", `"a3"`},
	} {
		r := workertest.Record(step.body)
		if r.From, r.ID.Gen = step.from, step.replay; step.replay != 0 {
			r.Header = map[string]string{brokermsg.HeaderDeadLetterID: "x"}
		}
		if got := handleAndSummarize(t, h, r); got != step.want {
			t.Errorf("%+v: got %s", step, got)
		}
	}
	var em workertest.Emitter
	_ = h.HandleOne(t.Context(), workertest.Record("a"), &em)
	if entry, _ := responsecache.ParseEntry(em.Outs[0].Header["weir-response-model"]); cache.Responses[entry.Key] == nil {
		t.Errorf("the headers %v name no cached response", em.Outs[0].Header)
	}
}

func TestIndentedCachedResponseIsOneLine(t *testing.T) {
	cache, r := workertest.NewCache(), workertest.Record("a")
	handler, err := newEndpointHandler(workerconfig.HTTPConfig{URL: startCountingServer(t), Remember: workertest.FixedRemember(1)})
	h := runCachingHandler(t, handler, err, cache.Open)
	handleAndSummarize(t, h, r)
	for key := range maps.Keys(cache.Responses) {
		cache.Responses[key] = callee.EncodeOutputs([]stream.Out{{Body: []byte("[\n  1\n]")}}, &r)
	}
	if got := handleAndSummarize(t, h, r); got != `"[1]"` {
		t.Errorf("got %s", got)
	}
}
