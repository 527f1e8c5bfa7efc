package http

import (
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/connector/store"
	"weir/internal/connector/store/storetest"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

// recordingEndpoint is an HTTP handler that records the bodies that it accepts.
type recordingEndpoint struct {
	mu          sync.Mutex
	accepted    map[string]string // idempotency key -> body
	duplicates  int               // accepted requests whose key was already known
	requests    int
	inFlight    int
	maxInFlight int
	// respond decides whether to accept a request. If it is nil, all requests are accepted.
	respond func(w http.ResponseWriter, body string) (accepted bool)
}

func (p *recordingEndpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	p.requests++
	p.inFlight++
	p.maxInFlight = max(p.maxInFlight, p.inFlight)
	respond := p.respond
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.inFlight--
	}()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	if respond != nil && !respond(w, string(body)) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	key := r.Header.Get("Idempotency-Key")
	if _, ok := p.accepted[key]; ok {
		p.duplicates++
	}
	p.accepted[key] = string(body)
}

func (p *recordingEndpoint) setResponder(respond func(w http.ResponseWriter, body string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.respond = respond
}

func (p *recordingEndpoint) lines(*testing.T) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []string
	for _, body := range p.accepted {
		all = append(all, strings.Split(body, "\n")...)
	}
	slices.Sort(all)
	return all
}

func startServer(t *testing.T, h http.Handler) *httptest.Server {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = nil
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func openSink(t *testing.T, cfg SinkConfig) stream.Sink {
	t.Helper()
	s, err := NewSink(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestSinkPassesStoreSuite(t *testing.T) {
	p := &recordingEndpoint{accepted: make(map[string]string)}
	p.respond = func(w http.ResponseWriter, body string) bool {
		if body == "bad" {
			http.Error(w, "no\nthank  you", http.StatusUnprocessableEntity)
			return false
		}
		return true
	}
	server := startServer(t, p)
	storetest.Run(t, storetest.Store{
		Open:  func(*testing.T) stream.Sink { return openSink(t, SinkConfig{URL: server.URL}) },
		Lines: p.lines,
		Bad:   "bad",
		Alone: true,
	})
	if p.duplicates != 80 { // The suite writes these records again through a second sink.
		t.Errorf("%d records were posted again, want 80", p.duplicates)
	}
}

func TestSinkPostsConcurrently(t *testing.T) {
	p := &recordingEndpoint{accepted: make(map[string]string)}
	full := make(chan struct{})
	release := sync.OnceFunc(func() { close(full) }) // Several requests may see the last one arrive.
	p.respond = func(http.ResponseWriter, string) bool {
		p.mu.Lock()
		if p.inFlight == maxConcurrentPosts && p.requests == maxConcurrentPosts {
			release()
		}
		p.mu.Unlock()
		select {
		case <-full:
		case <-time.After(time.Minute):
			t.Error("fewer requests than may be under way at once")
		}
		return true
	}
	server := startServer(t, p)
	if err := openSink(t, SinkConfig{URL: server.URL}).Write(t.Context(), storetest.NumberedRecords(0, 5*maxConcurrentPosts), stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	if p.maxInFlight != maxConcurrentPosts {
		t.Errorf("%d requests at once, want %d", p.maxInFlight, maxConcurrentPosts)
	}
}

// Each kind of response maps to the right error, and none makes the sink hang or buffer without limit.
func TestSinkClassifiesResponses(t *testing.T) {
	tier.Slow(t)
	long := strings.Repeat("x", 4*maxDiscardBytes)
	raw := func(text string) func(w http.ResponseWriter, _ string) bool {
		return func(w http.ResponseWriter, _ string) bool {
			c, _, err := w.(http.Hijacker).Hijack()
			if err == nil {
				_, _ = io.WriteString(c, text)
				_ = c.Close()
			}
			return false
		}
	}
	status := func(code int, header ...string) func(w http.ResponseWriter, _ string) bool {
		return func(w http.ResponseWriter, _ string) bool {
			for i := 0; i < len(header); i += 2 {
				w.Header().Set(header[i], header[i+1])
			}
			http.Error(w, "why", code)
			return false
		}
	}
	const accepted = 0
	for name, tc := range map[string]struct {
		respond func(w http.ResponseWriter, body string) bool
		exit    int
		text    string // the error message after the URL
	}{
		"no content":           {func(w http.ResponseWriter, _ string) bool { w.WriteHeader(204); return false }, accepted, ""},
		"a long answer":        {func(w http.ResponseWriter, _ string) bool { _, _ = io.WriteString(w, long); return false }, accepted, ""},
		"shorter than it says": {raw("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nabc"), accepted, ""},
		"longer than it says":  {raw("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabcdef"), accepted, ""},
		"without an end": {func(w http.ResponseWriter, _ string) bool {
			w.WriteHeader(200)
			w.(http.Flusher).Flush()
			time.Sleep(2 * discardTimeout)
			return false
		}, accepted, ""},
		"429":                  {status(429, "Retry-After", "7"), 75, "429 Too Many Requests: why"},
		"503":                  {status(503), 75, "503 Service Unavailable: why"},
		"408":                  {status(408), 75, "408 Request Timeout: why"},
		"400":                  {status(400), 75, "400 Bad Request: why"},
		"404":                  {status(404), 75, "404 Not Found (check the url): why"},
		"401":                  {status(401), 75, "401 Unauthorized: why (the credential was rejected)"},
		"422":                  {status(422), 75, "422 Unprocessable Entity: why"},
		"a redirect":           {status(301, "Location", "/elsewhere?token=c4nary"), 75, "301 Moved Permanently: the redirect to URL/elsewhere is not followed, because only GET and HEAD follow redirects"},
		"a hang":               {func(http.ResponseWriter, string) bool { time.Sleep(3 * time.Second); return false }, 75, "no response for 300ms"},
		"a connection cut":     {raw(""), 75, "the connection was closed without a response"},
		"no HTTP":              {raw("SSH-2.0-x\r\n\r\n"), 75, `net/http: HTTP/1.x transport connection broken: malformed HTTP response "SSH-2.0-x"`},
		"a negative length":    {raw("HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n"), 75, `net/http: HTTP/1.x transport connection broken: bad Content-Length "-1"`},
		"a header of megabyte": {raw("HTTP/1.1 200 OK\r\nX: " + long + "\r\n\r\n"), 75, "net/http: HTTP/1.x transport connection broken: net/http: server response headers exceeded 65536 bytes; aborted"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := &recordingEndpoint{accepted: make(map[string]string), respond: tc.respond}
			server := startServer(t, p)
			timeout := store.ResponseTimeout
			if name == "a hang" {
				timeout = 300 * time.Millisecond
			}
			url := strings.Replace(server.URL, "http://", "http://u:c4nary@", 1)
			err := openSink(t, SinkConfig{URL: url + "/in?key=c4nary", Timeout: timeout, Attempts: 3}).Write(t.Context(), storetest.NumberedRecords(0, 1), stream.Seen{})
			if stream.ExitCode(err) != tc.exit {
				t.Fatalf("error %v (%d), want %d", err, stream.ExitCode(err), tc.exit)
			}
			if want := "post " + server.URL + ": " + strings.Replace(tc.text, "URL", server.URL, 1); err != nil && err.Error() != want {
				t.Errorf("error %v, want %s", err, want)
			}
		})
	}
}

// The accepted records of a batch are not posted again, whatever happens to the others.
func TestSinkDoesNotRepostAcceptedRecords(t *testing.T) {
	p := &recordingEndpoint{accepted: make(map[string]string)}
	server := startServer(t, p)
	s := openSink(t, SinkConfig{URL: server.URL})
	p.setResponder(func(w http.ResponseWriter, body string) bool {
		if body >= "record 000050" {
			w.WriteHeader(503)
			return false
		}
		return true
	})
	if err := s.Write(t.Context(), storetest.NumberedRecords(0, 1000), stream.Seen{}); stream.ExitCode(err) != 75 {
		t.Fatalf("error %v, want a Retry", err)
	}
	if p.requests > 50+maxConcurrentPosts {
		t.Errorf("asked %d times of an endpoint that stands after 50", p.requests)
	}
	p.setResponder(func(w http.ResponseWriter, body string) bool {
		if body == "record 000500" {
			w.WriteHeader(400)
			return false
		}
		return true
	})
	if err := s.Write(t.Context(), storetest.NumberedRecords(0, 1000), stream.Seen{}); stream.ExitCode(err) != 65 {
		t.Fatalf("error %v, want a Poison", err)
	}
	for _, half := range [][2]int{{0, 500}, {500, 501}, {501, 1000}} {
		if err := s.Write(t.Context(), storetest.NumberedRecords(half[0], half[1]), stream.Seen{}); (err != nil) != (half[0] == 500) {
			t.Fatal(err)
		}
	}
	if p.duplicates != 0 || len(p.accepted) != 999 {
		t.Errorf("%d records taken, %d posted again", len(p.accepted), p.duplicates)
	}
	if n := len(s.(*sink).outcomes); n != 0 {
		t.Errorf("%d are still remembered", n)
	}
}

func TestSinkBuildsRequest(t *testing.T) {
	var got *http.Request
	server := startServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r }))
	s := openSink(t, SinkConfig{URL: strings.Replace(server.URL, "//", "//u:p@", 1) + "/a?b=c", Header: map[string]string{"Content-Type": "text/plain", "X-Y": "z"}})
	rs := storetest.NumberedRecords(3, 4)
	rs[0].Body = []byte("a\nb")
	if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	user, password, _ := got.BasicAuth()
	line := fmt.Sprintln(got.Method, got.URL, got.ContentLength, user, password, got.Header.Get("Content-Type"), got.Header.Get("X-Y"), got.Header.Get("Idempotency-Key"))
	if want := "POST /a?b=c 3 u p text/plain z " + hex.EncodeToString(store.AppendID(nil, rs[0].ID)) + "\n"; line != want {
		t.Errorf("the request was %s, want %s", line, want)
	}
}

func TestSinkReportsConnectionErrors(t *testing.T) {
	unusedAddr := servertest.FreeAddr()
	tls := httptest.NewUnstartedServer(http.NotFoundHandler())
	tls.Config.ErrorLog = nil
	tls.StartTLS()
	defer tls.Close()
	for url, want := range map[string]string{
		"http://" + unusedAddr: "the server cannot be reached (connection refused): check the url, and that the server is running",
		tls.URL: "tls: failed to verify certificate: x509: certificate signed by unknown authority: " +
			"set SSL_CERT_FILE to the authority's certificate (on macOS, add that to the keychain)",
	} {
		err := openSink(t, SinkConfig{URL: url}).Write(t.Context(), storetest.NumberedRecords(0, 1), stream.Seen{})
		if err == nil || err.Error() != "post "+url+": "+want {
			t.Errorf("error %v, want %s", err, want)
		}
	}
	if _, err := NewSink(SinkConfig{URL: "http://u:c4nary@ho st"}); stream.ExitCode(err) != 78 || strings.Contains(err.Error(), "c4nary") {
		t.Errorf("error %v", err)
	}
}

// If a block is rejected, every line that the endpoint accepts on its own is delivered, and no part is posted twice.
func TestSinkBisectsRejectedBlock(t *testing.T) {
	lines := make([]string, 300)
	for i := range lines {
		lines[i] = fmt.Sprintf("line %03d", i)
	}
	for name, tc := range map[string]struct {
		status    func(body string) int
		deadLines int
	}{
		"too large":   {func(body string) int { return map[bool]int{true: 413, false: 200}[len(body) > 100] }, 0},
		"every tenth": {func(body string) int { return map[bool]int{true: 400, false: 200}[hasLineEndingIn7(body)] }, 30},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := &recordingEndpoint{accepted: make(map[string]string)}
			p.respond = func(w http.ResponseWriter, body string) bool {
				w.WriteHeader(tc.status(body))
				return tc.status(body) == 200
			}
			s := openSink(t, SinkConfig{URL: startServer(t, p).URL})
			rs := storetest.NumberedRecords(0, 1)
			rs[0].Body = []byte(strings.Join(lines, "\n"))
			err := s.Write(t.Context(), rs, stream.Seen{})
			if got := p.lines(t); len(got) != len(lines)-tc.deadLines || p.duplicates != 0 {
				t.Errorf("%d lines arrived, %d parts again", len(got), p.duplicates)
			}
			if stream.IsPoison(err) != (tc.deadLines > 0) || !stream.IsPoison(err) && err != nil {
				t.Errorf("error %v", err)
			}
		})
	}
}

func hasLineEndingIn7(body string) bool { return strings.Contains(body+"\n", "7\n") }

// A record with an ambiguous failure is deferred by itself, and bisecting the batch to find it sends no further
// requests.
func TestSinkDefersAmbiguousFailure(t *testing.T) {
	for _, status := range []int{404, 500} {
		p := &recordingEndpoint{accepted: make(map[string]string)}
		p.respond = func(w http.ResponseWriter, body string) bool {
			if body == "record 000000" {
				w.WriteHeader(status)
			}
			return body != "record 000000"
		}
		s := openSink(t, SinkConfig{URL: startServer(t, p).URL, Attempts: 3})
		for _, span := range [][2]int{{0, 100}, {0, 50}, {0, 1}, {1, 50}, {50, 100}} {
			err := s.Write(t.Context(), storetest.NumberedRecords(span[0], span[1]), stream.Seen{})
			if span[0] == 0 && !stream.IsDeferred(err) || span[0] > 0 && err != nil {
				t.Errorf("%d, records %v: %v", status, span, err)
			}
		}
		if p.requests != 100 {
			t.Errorf("%d: %d requests for 100 records", status, p.requests)
		}
	}
}

// In an ordered sink, no record overtakes an earlier one, even if that one is slow or must be posted again.
func TestSinkKeepsOrder(t *testing.T) {
	var mu sync.Mutex
	var got []byte
	failed := false
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if body[0] == 'a' {
			time.Sleep(20 * time.Millisecond) // Give later records time to overtake it.
		}
		mu.Lock()
		defer mu.Unlock()
		if body[0] == 'c' && !failed {
			failed = true
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		got = append(got, body[0])
	}))
	s, err := NewSink(SinkConfig{URL: server.URL, Ordered: true, Attempts: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var rs []stream.Record
	for i, letter := range []byte("abcdef") {
		rs = append(rs, stream.Record{ID: stream.ID{Seq: uint64(i)}, Out: stream.Out{Body: []byte{letter}}})
	}
	first, second := s.Write(t.Context(), rs, stream.Seen{}), s.Write(t.Context(), rs, stream.Seen{})
	if server.Close(); first == nil || second != nil || string(got) != "abcdef" {
		t.Errorf("the endpoint took %s; the errors are %v and %v", got, first, second)
	}
}
