package remember

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"weir/internal/record/docbuffer"
	"weir/internal/worker/callee"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// newCountingEndpoint returns the handler of an endpoint that responds with the number of the call.
func newCountingEndpoint(t *testing.T, cfg workerconfig.HTTPConfig, cache *workertest.Cache) *Handler {
	var calls atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, calls.Add(1)) }))
	t.Cleanup(server.Close)
	cfg.URL, cfg.Remember = server.URL+cfg.URL, workertest.FixedRemember(1)
	handler, err := newEndpointHandler(cfg)
	return runCachingHandler(t, handler, err, cache.Open)
}

func TestEqualRequestsShareOneCall(t *testing.T) {
	for _, c := range []struct {
		cfg    workerconfig.HTTPConfig
		shared bool
	}{
		{workerconfig.HTTPConfig{URL: "/{json:user}", Method: "GET"}, true},
		{workerconfig.HTTPConfig{URL: "/{json:user}?o={json:order}", Method: "GET"}, false},
		{workerconfig.HTTPConfig{URL: "/{json:user}"}, false},
		{workerconfig.HTTPConfig{Body: "{user}"}, true},
		{workerconfig.HTTPConfig{Body: "{order}"}, false},
		{workerconfig.HTTPConfig{URL: "/{json:order}", Body: "{user}"}, false},
	} {
		h := newCountingEndpoint(t, c.cfg, workertest.NewCache())
		first, second := handleAndSummarize(t, h, workertest.Record(`{"user":1,"order":1}`)), handleAndSummarize(t, h, workertest.Record(`{"user":1,"order":2}`))
		if first == "failed" || (first == second) != c.shared {
			t.Errorf("URL %q and body %q: got %s and %s, want one call: %v", c.cfg.URL, c.cfg.Body, first, second, c.shared)
		}
	}
}

func TestResponseUnderLineKeyStaysValid(t *testing.T) {
	cache, r := workertest.NewCache(), workertest.Record(`{"user":1}`)
	cache.Responses[visibleFields{Headers: true}.CacheKey(&r)] = callee.EncodeOutputs([]stream.Out{{Body: []byte("old")}}, &r)
	h := newCountingEndpoint(t, workerconfig.HTTPConfig{URL: "/{json:user}", Method: "GET"}, cache)
	handleAndSummarize(t, h, r)
	if calls := h.Calls(); calls.Made != 0 || calls.Remembered != 1 || len(cache.KeyLocks) > 0 {
		t.Errorf("got %+v and %d key locks, want one cache hit and no lock", calls, len(cache.KeyLocks))
	}
}

func TestRequestKeyIgnoresProjectDir(t *testing.T) {
	keyOf := func(dir, name string) [16]byte {
		h := Handler{cacheKeyFields: visibleFields{Headers: true}, projectDir: dir}
		return h.requestKey(t.Context(), &lineRequest{record: stream.Record{Out: stream.Out{Header: map[string]string{headerPath: dir + name}}}})
	}
	if key := keyOf("/old", "/a"); key != keyOf("/new", "/a") || key == keyOf("/old", "/b") {
		t.Error("the key must depend on the path within the project, and on nothing else")
	}
}

// A request with an array finds the response that 0.12.0 has stored for its list, and so does an equal array of another run.
func TestResponseToListStaysValid(t *testing.T) {
	cache := workertest.NewCache()
	h := newCountingEndpoint(t, workerconfig.HTTPConfig{}, cache)
	withArray := func(seed uint64, data ...byte) stream.Record {
		array := docbuffer.New(seed, docbuffer.Descriptor{Kind: docbuffer.Array, DType: "uint8", Shape: []int{len(data)}}, data)
		r := workertest.Record(fmt.Sprintf(`{"a":%s}`, array.AppendReference(nil)))
		r.Buffers = docbuffer.NewSet(array)
		return r
	}
	var got []string
	for _, r := range []stream.Record{workertest.Record(`{"a":[1,2]}`), withArray(1, 1, 2), withArray(1, 3), withArray(2, 3)} {
		got = append(got, handleAndSummarize(t, h, r))
	}
	if got[0] != got[1] || got[2] != got[3] || got[0] == got[2] || len(cache.KeyLocks) > 0 {
		t.Errorf("got %q and %d key locks, want two calls and no lock", got, len(cache.KeyLocks))
	}
}
