package endpoint

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// startHTTP runs a handler for cfg until the test ends.
func startHTTP(t *testing.T, cfg workerconfig.HTTPConfig) (*Handler, context.Context) {
	t.Helper()
	h, err := NewHandler(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	ran := make(chan struct{})
	go func() { defer close(ran); _ = h.Run(ctx) }() // stopped by cancel
	t.Cleanup(func() { cancel(); <-ran })
	return h, ctx
}

// TestHTTP checks what is posted, and how the response becomes an output.
func TestHTTP(t *testing.T) {
	url := workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		user, password, _ := r.BasicAuth()
		switch string(body) {
		case "empty":
		case "newline":
			fmt.Fprint(w, "\n")
		case "lines":
			fmt.Fprint(w, "a\nb\n\n")
		case "created":
			w.WriteHeader(http.StatusCreated)
			fmt.Fprint(w, "new")
		default:
			fmt.Fprintf(w, "%s %s %s %q %s %s %s %s", r.Method, r.URL, r.Header.Get("Content-Type"), body,
				r.Header.Get("Weir-Id"), r.Header.Get("Weir-Attempt"), user, password)
		}
	})
	url = strings.Replace(url, "http://", "http://me:secret@", 1) + "/in?x=1"
	h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url, Header: map[string]string{"content-type": "application/json"}})
	id := strings.Repeat("000000000000000a", 5)
	for in, want := range map[string]string{
		"empty": "", "newline": `""`, "lines": `"a\nb\n"`, "created": `"new"`,
		"":     "", // an empty line is not JSON, so no request is made
		"\xff": `"POST /in?x=1 application/json \"\\xff\" ` + id + ` 2 me secret"`,
	} {
		r := workertest.Record(in)
		r.ID, r.Attempt = stream.ID{Source: 10, Gen: 10, Seq: 10, Path: 10, Sum: 10}, 2
		r.Key, r.Header = []byte("k"), map[string]string{"h": "1"}
		var em workertest.Emitter
		if err := h.HandleOne(ctx, r, &em); err != nil {
			t.Fatal(err)
		}
		if got := workertest.Format(&em); got != want {
			t.Errorf("%q: got %s, want %s", in, got, want)
		}
		if len(em.Outs) > 0 && (string(em.Outs[0].Key) != "k" || em.Outs[0].Header["h"] != "1") {
			t.Errorf("%q: key and header are %+v", in, em.Outs[0])
		}
	}
}

func TestContentTypeFollowsTheRecord(t *testing.T) {
	url := workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("Content-Type")) })
	h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url})
	for in, want := range map[string]string{
		`{"id":1}`: "application/json", ` [1]`: "application/json", "7": "text/plain", "[INFO] started": "text/plain", "{}\n{}": "text/plain",
	} {
		var em workertest.Emitter
		if err := h.HandleOne(ctx, workertest.Record(in), &em); err != nil || !strings.Contains(workertest.Format(&em), want) {
			t.Errorf("%q: got %q, %v; want %s", in, workertest.Format(&em), err, want)
		}
	}
}

// TestHTTPStatus checks what each status code means for the record.
func TestHTTPStatus(t *testing.T) {
	url := workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) {
		var status int
		_, _ = fmt.Fscan(r.Body, &status)
		w.Header().Set("Location", "/elsewhere")
		w.WriteHeader(status)
		fmt.Fprint(w, "because\n of it "+strings.Repeat("x", 1000))
	})
	h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url + "/?token=secret"})
	for status, want := range map[int]int{
		200: 0, 204: 0, 307: 1, 301: 1, 304: 1, 400: 1, 413: 1, 422: 1, 401: 75, 303: 65, 403: 1, 404: 1, 408: 75, 425: 75, 429: 75, 503: 75,
		500: 1, 502: 75, 504: 1,
	} {
		var em workertest.Emitter
		err := h.HandleOne(ctx, workertest.Record(fmt.Sprint(status)), &em)
		got := stream.ExitCode(err)
		if err != nil && got == 0 {
			got = 1
		}
		if got != want {
			t.Errorf("%d: code %d, want %d", status, got, want)
		}
		if said := workertest.ErrText(err); strings.Contains(said, "secret") || len(said) > 400 ||
			status >= 400 && !strings.HasPrefix(said, fmt.Sprintf("post %s: %d %s", url, status, http.StatusText(status))) || status >= 400 && !strings.Contains(said, ": because of it xxx") {
			t.Errorf("%d: %s", status, said)
		}
	}
}

// When a block is rejected, every line that the endpoint accepts by itself is processed. The others form the dead
// letter.
func TestHTTPBlock(t *testing.T) {
	for name, tc := range map[string]struct{ status, attempt int }{"refused": {422, 3}, "a fault at the last attempt": {500, 3}, "too large": {413, 1}} {
		url := workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if tc.status == 413 && len(body) > 20 || tc.status != 413 && bytes.Contains(body, []byte("bad")) {
				w.WriteHeader(tc.status)
			}
			_, _ = w.Write(bytes.ToUpper(body))
		})
		h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url})
		r := workertest.Record("a\nbad\nc\nd\nbad\n" + strings.Repeat("e\n", 20) + "f")
		r.Attempt = tc.attempt
		var em workertest.Emitter
		err := h.HandleOne(ctx, r, &em)
		want := "A\nC\nD\n" + strings.Repeat("E\n", 20) + "F"
		if tc.status == 413 {
			want = strings.ToUpper(string(r.Body))
		}
		if got := workertest.Format(&em); got != strconv.Quote(want) || stream.IsPoison(err) != (tc.status != 413) {
			t.Errorf("%s: emitted %s, error %v", name, got, err)
		}
	}
}

// A request that gets no response on a reused connection is resent at most once, however many connections are idle.
func TestHTTPResendsAtMostOnce(t *testing.T) {
	for _, method := range []string{"GET", "POST"} {
		var bad atomic.Int32
		var together sync.WaitGroup
		together.Add(8)
		url := workertest.StartServer(t, func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/bad" {
				bad.Add(1)
				panic(http.ErrAbortHandler)
			}
			together.Done()
			together.Wait()
		})
		h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url + "/{json:id}", Method: method})
		var group sync.WaitGroup
		for range 8 {
			group.Go(func() { _ = h.HandleOne(ctx, workertest.Record(`{"id":1}`), workertest.Discard{}) })
		}
		group.Wait()
		r := workertest.Record(`{"id":"bad"}`)
		for r.Attempt = 1; r.Attempt <= 3; r.Attempt++ {
			if err := h.HandleOne(ctx, r, workertest.Discard{}); err == nil || stream.ExitCode(err) != 0 {
				t.Errorf("%s: error %v, want a failed attempt", method, err)
			}
		}
		if n := bad.Load(); n < 3 || n > 4 {
			t.Errorf("%s: %d requests in three attempts", method, n)
		}
	}
}

// Each line of a block has its own URL, and a line that has a response is not requested again.
func TestHTTPURLPlaceholders(t *testing.T) {
	var asked atomic.Int32
	url := workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) {
		n := asked.Add(1)
		if r.URL.Path == "/u/gone" {
			w.WriteHeader(http.StatusNotFound)
		} else if n == 2 {
			w.WriteHeader(http.StatusConflict)
		}
		fmt.Fprintln(w, r.Method, r.RequestURI, r.ContentLength)
	})
	h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url + "/u/{json:id}", Method: "get", Dead: []int{404}, Retry: []int{409}})
	r := workertest.Record(`{"id":"a/b"}` + "\n" + `{"id":".."}` + "\n" + `{"id":"gone"}` + "\n{}")
	var em workertest.Emitter
	if err := h.HandleOne(ctx, r, &em); stream.ExitCode(err) != 75 || len(em.Outs) > 0 {
		t.Fatalf("error %v, emitted %s; want it later", err, workertest.Format(&em))
	}
	err := h.HandleOne(ctx, r, &em)
	if got, want := workertest.Format(&em), strconv.Quote("GET /u/a%2Fb 0\nGET /u/%2E%2E 0"); got != want || asked.Load() != 4 {
		t.Errorf("emitted %s after %d requests, want %s after 4", got, asked.Load(), want)
	}
	if !stream.IsPoison(err) || !strings.HasPrefix(err.Error(), "line 3 of the record: get "+url+": 404 Not Found") {
		t.Errorf("error %v", err)
	}
}

// A response may be as large as the record limit.
func TestHTTPRecordMax(t *testing.T) {
	url := workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
	h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url, RecordMax: 8})
	for in, want := range map[string]string{
		"12345678": `"12345678"`, "12345678\n": `"12345678"`, "123456789": "", "12345678\nx": "", "12345678\n\n": "",
	} {
		var em workertest.Emitter
		err := h.HandleOne(ctx, workertest.Record(in), &em)
		if got := workertest.Format(&em); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: emitted %s, error %v", in, got, err)
		}
	}
}

// An endpoint that hangs, violates the protocol or responds endlessly costs the record one attempt, and nothing else.
func TestHTTPBadEndpoints(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	const head = "HTTP/1.1 200 OK\r\n"
	hang := func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }
	flood := func(text string) func(net.Conn) {
		return func(c net.Conn) {
			for {
				if _, err := io.WriteString(c, text); err != nil {
					return
				}
			}
		}
	}
	drip := func(c net.Conn) {
		for range 10 {
			time.Sleep(150 * time.Millisecond)
			_, _ = io.WriteString(c, "x")
		}
	}
	bomb := func() string {
		var b strings.Builder
		z := gzip.NewWriter(&b)
		for range 64 {
			_, _ = z.Write(make([]byte, 1<<20))
		}
		_ = z.Close()
		return b.String()
	}
	const late = "no data was sent or received for 1s"
	const large = "returned more than 1048576 bytes for one record: raise record-max"
	for _, tc := range []struct {
		name, response string
		more           func(net.Conn)
		want, err      string
	}{
		{"hangs", "", hang, "", late},
		{"hangs in the header", head, hang, "", late},
		{"hangs in the body", head + "Content-Length: 5\r\n\r\nabc", hang, "", late},
		{"is slow", head + "Content-Length: 10\r\n\r\n", drip, `"xxxxxxxxxx"`, ""},
		{"hangs up", "", nil, "", "the connection was closed without a response"},
		{"promises more", head + "Content-Length: 5\r\n\r\nabc", nil, "", "the response was truncated after 3 bytes"},
		{"promises less", head + "Content-Length: 2\r\n\r\nabc", nil, `"ab"`, ""},
		{"promises very much", head + "Content-Length: 1000000000000\r\n\r\nabc", flood("0123456789"), "", large},
		{"two lengths", head + "Content-Length: 2\r\nContent-Length: 3\r\n\r\nabc", nil, "", "multiple Content-Length headers"},
		{"breaks off a chunk", head + "Transfer-Encoding: chunked\r\n\r\n5\r\nabc", nil, "", "the response was truncated after 3 bytes"},
		{"breaks off between chunks", head + "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n", nil, "", "the response was truncated after 3 bytes"},
		{"a chunk that is none", head + "Transfer-Encoding: chunked\r\n\r\nzz\r\nabc\r\n", nil, "", "read the response: invalid byte in chunk length"},
		{"no HTTP", "hello\r\n\r\n", nil, "", "malformed HTTP response"},
		{"a header without end", head, flood("X-Y: 0123456789\r\n"), "", "net/http: server response headers exceeded 65536 bytes; aborted"},
		{"a body without end", head + "\r\n", flood("0123456789"), "", large},
		{"a bomb", head + "Content-Encoding: gzip\r\n\r\n" + bomb(), nil, "", large},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: workertest.StartRawServer(t, tc.response, tc.more), Timeout: time.Second})
			var em workertest.Emitter
			err := h.HandleOne(ctx, workertest.Record("a"), &em)
			if got := workertest.ErrText(err); !strings.Contains(got, tc.err) || tc.err == "" && got != "" {
				t.Errorf("error %q, want %q", got, tc.err)
			}
			if code := stream.ExitCode(err); code != 0 {
				t.Errorf("it is no attempt: code %d", code)
			}
			if got := workertest.Format(&em); got != tc.want {
				t.Errorf("emitted %s, want %s", got, tc.want)
			}
		})
	}
}

// An unreachable endpoint does not count against any record.
func TestHTTPUnreachableEndpointBlamesNoRecord(t *testing.T) {
	addr := servertest.FreeAddr()
	for _, url := range []string{"http://" + addr, "https://" + addr, "http://no..host"} { // the last name fails without a DNS query
		h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url})
		if err := h.HandleOne(ctx, workertest.Record("a"), &workertest.Emitter{}); stream.ExitCode(err) != 75 || !strings.Contains(err.Error(), "the server cannot be reached (") {
			t.Errorf("error %v with code %d", err, stream.ExitCode(err))
		}
	}
}

// If the server closes a reused connection, the request is resent on another without counting an attempt.
func TestHTTPStaleConnections(t *testing.T) {
	url := workertest.StartRawServer(t, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", func(c net.Conn) { _, _ = c.Read(make([]byte, 1)) })
	h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: url, Capacity: 1})
	for i := range 500 {
		if err := h.HandleOne(ctx, workertest.Record("a"), workertest.Discard{}); err != nil {
			t.Fatalf("record %d: %v", i, err)
		}
	}
}

// There is one connection for each concurrent record. Connections are reused, and closed at the end.
func TestHTTPReusesAndClosesConnections(t *testing.T) {
	var conns, most, now atomic.Int32
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n := now.Add(1); n > most.Load() {
			most.Store(n)
		}
		defer now.Add(-1)
		_, _ = io.Copy(w, r.Body)
	}))
	open := make(map[net.Conn]bool)
	var mu sync.Mutex
	var gone sync.WaitGroup
	s.Config.ConnState = func(c net.Conn, st http.ConnState) {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case st == http.StateNew:
			open[c] = true
			gone.Add(1)
			conns.Add(1)
		case st == http.StateClosed && open[c]:
			delete(open, c)
			gone.Done()
		}
	}
	s.Start()
	defer s.Close()
	h, err := NewHandler(workerconfig.HTTPConfig{URL: s.URL, Capacity: 4})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	var group sync.WaitGroup
	for range 4 {
		group.Go(func() {
			for range 100 {
				if err := h.HandleOne(ctx, workertest.Record(strings.Repeat("x", 100_000)), workertest.Discard{}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	if n := conns.Load(); n > 8 { // a late dial may add a spare connection, which is kept
		t.Errorf("%d connections for 400 records, 4 at once", n)
	}
	if most.Load() > 4 {
		t.Errorf("%d requests at once", most.Load())
	}
	why := errors.New("the node leaves")
	cancel(why)
	if err := h.Run(ctx); !errors.Is(err, why) {
		t.Errorf("Run: %v", err)
	}
	gone.Wait() // hangs if a connection stays open
	if err := h.HandleOne(ctx, workertest.Record("a"), workertest.Discard{}); !errors.Is(err, why) {
		t.Errorf("after the end: %v", err)
	}
}

func TestHTTPConfigErrors(t *testing.T) {
	for _, url := range []string{"", "x", "ftp://h/", "http://", "http://me:secret@[::1", "unix:/x"} {
		_, err := NewHandler(workerconfig.HTTPConfig{URL: url})
		if !errors.As(err, new(*stream.ConfigError)) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", url, err)
		}
	}
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	defer s.Close()
	h, ctx := startHTTP(t, workerconfig.HTTPConfig{URL: s.URL})
	if err := h.HandleOne(ctx, workertest.Record("a"), workertest.Discard{}); !errors.As(err, new(*stream.ConfigError)) {
		t.Errorf("a certificate that nobody signed: %v", err)
	}
}

// BenchmarkHTTP measures a record of 100 bytes that an in-process endpoint echoes.
func BenchmarkHTTP(b *testing.B) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
	defer server.Close()
	h, err := NewHandler(workerconfig.HTTPConfig{URL: server.URL})
	if err != nil {
		b.Fatal(err)
	}
	defer h.client.Close()
	r := workertest.Record(strings.Repeat("x", 100))
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if err := h.HandleOne(b.Context(), r, workertest.Discard{}); err != nil {
				b.Fatal(err)
			}
		}
	})
}
