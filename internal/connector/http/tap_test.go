package http

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// A pipeListener accepts the in-memory connections that its dial method creates. Unlike sockets, they work with the
// fake clock of testing/synctest.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error { l.once.Do(func() { close(l.closed) }); return nil }

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (l *pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	a, b := net.Pipe()
	select {
	case l.conns <- a:
		return b, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// A tapFixture is an HTTP tap with a client that is connected to it.
type tapFixture struct {
	r      *tapReader
	ln     *pipeListener
	client *http.Client
}

func newTapFixture(t *testing.T, cfg text.Config) *tapFixture {
	t.Helper()
	tp, err := NewTap(Listen{Listen: ":0", Path: "/in"}, cfg)
	if err != nil {
		t.Fatal(err)
	}
	ln := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	w := &tapFixture{tp.(*httpTap).serve(ln), ln, &http.Client{Transport: &http.Transport{DialContext: ln.dial, DisableKeepAlives: true}}}
	return w
}

// post sends body in the background. The channel receives the response as "STATUS text".
func (w *tapFixture) post(ctx context.Context, body io.Reader) <-chan string {
	response := make(chan string, 1)
	go func() { // ends with the response, or with ctx
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/in", body)
		var resp *http.Response
		if err == nil {
			resp, err = w.client.Do(req)
		}
		if err != nil {
			response <- err.Error()
			return
		}
		text, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		response <- strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", string(text)))
	}()
	return response
}

// isPending reports whether the response has not arrived yet.
func isPending(response <-chan string) bool {
	synctest.Wait()
	return len(response) == 0
}

// The response is 200 once the record is acked and not before, in whatever order the acks arrive.
func TestTapRespondsAfterAck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTapFixture(t, text.Config{})
		var responses []<-chan string
		var positions []stream.Position
		for i, body := range []string{"one", "two\n", "three\nlines\n\n"} {
			responses = append(responses, w.post(t.Context(), strings.NewReader(body)))
			o, m, err := w.r.Next(t.Context())
			if want := strings.TrimSuffix(body, "\n"); err != nil || string(o.Body) != want {
				t.Fatalf("record %d is %q, %v; want %q", i, o.Body, err, want)
			}
			positions = append(positions, append(stream.Position{}, m...))
		}
		time.Sleep(time.Hour)
		for i := 2; i >= 0; i-- {
			if !isPending(responses[i]) {
				t.Errorf("request %d was answered before its ack: %s", i, <-responses[i])
			}
			w.r.Done(positions[i], nil)
			if got := <-responses[i]; got != "200" {
				t.Errorf("request %d: %s", i, got)
			}
		}
		if err := w.r.Close(); err != nil {
			t.Error(err)
		}
	})
}

// If nothing is calling Next, the client is told to retry before the usual timeout of 10 s.
func TestTapRejectsInTimeUnderBackpressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTapFixture(t, text.Config{})
		startedAt := time.Now()
		if got := <-w.post(t.Context(), strings.NewReader("x")); got != "429 the pipeline is not accepting records right now" {
			t.Error(got)
		}
		if took := time.Since(startedAt); took != 8*time.Second {
			t.Errorf("after %v", took)
		}
		if len(w.r.awaitingAck) != 0 || w.r.activeRequests != 0 || w.r.bufferedBytes != 0 {
			t.Errorf("left behind: %+v", w.r)
		}
		_ = w.r.Close()
	})
}

// In a burst at a slow pipeline, each request is either taken once or counted as rejected, and memory stays bounded.
func TestTapQueuesBurst(t *testing.T) {
	for _, bodyBytes := range []int{10, 50_000} { // The larger bodies exceed maxBufferedBodyBytes together.
		synctest.Test(t, func(t *testing.T) {
			w := newTapFixture(t, text.Config{})
			defer w.r.Close()
			responses := make([]<-chan string, 1000)
			for i := range responses {
				responses[i] = w.post(t.Context(), strings.NewReader(fmt.Sprintf("%*d", bodyBytes, i)))
			}
			synctest.Wait()
			if w.r.bufferedBytes > maxBufferedBodyBytes {
				t.Errorf("got %d buffered bytes, want at most %d", w.r.bufferedBytes, maxBufferedBodyBytes)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			taken := make(map[string]int)
			for out, pos, err := w.r.Next(ctx); err == nil; out, pos, err = w.r.Next(ctx) {
				taken[strings.TrimSpace(string(out.Body))]++
				time.Sleep(100 * time.Millisecond)
				w.r.Done(pos, nil)
			}
			for i, response := range responses {
				if got := fmt.Sprintf("%.3s %d", <-response, taken[strconv.Itoa(i)]); got != "200 1" && got != "429 0" {
					t.Fatalf("request %d: got status and records %s, want 200 1 or 429 0", i, got)
				}
			}
			if counted := int(w.r.rejections.byStatus[429]); len(taken) < 80 || len(taken)+counted != len(responses) {
				t.Errorf("got %d taken and %d rejected, want at least 80 taken, and 1000 in all", len(taken), counted)
			}
		})
	}
}

// Both the number of active requests and the memory for their bodies are limited.
func TestTapLimitsRequestsAndMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTapFixture(t, text.Config{})
		w.r.activeRequests = maxActiveRequests
		if got := <-w.post(t.Context(), strings.NewReader("x")); got != "429 too many requests wait for their acks" {
			t.Error(got)
		}
		w.r.activeRequests, w.r.bufferedBytes = 0, maxBufferedBodyBytes
		if got := <-w.post(t.Context(), strings.NewReader("x")); got != "429 too many bodies are being read" {
			t.Error(got)
		}
		w.r.bufferedBytes = 0
		_ = w.r.Close()
	})
}

func TestTapRejectsInvalidRequests(t *testing.T) {
	post := func(path, header, body string) string {
		return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: localhost\r\n%sContent-Length: %d\r\n\r\n%s", path, header, len(body), body)
	}
	for _, tc := range []struct{ name, request, want string }{
		{"other path", post("/other", "", "x"), "404 no tap listens at this path"},
		{"health check", "GET /in HTTP/1.1\r\nHost: localhost\r\n\r\n", "200"},
		{"get with a body", strings.Replace(post("/in", "", "x"), "POST", "GET", 1), "405"},
		{"get with a query", "GET /in?a=1 HTTP/1.1\r\nHost: localhost\r\n\r\n", "405 records must be sent with POST"},
		{"too large, and says so", post("/in", "", "123456789"), "413 the body is larger than 8 bytes: raise record-max"},
		{"a newline more is none", post("/in", "", "12345678\n"), "200"},
		{"too large in chunks", "POST /in HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\na\r\n0123456789\r\n0\r\n\r\n", "413 the body is larger than 8 bytes: raise record-max"},
		{"empty", post("/in", "", ""), "400 the body is empty: to send an empty line, send a newline"},
		{"an empty line", post("/in", "", "\n"), "200"},
		{"NULs", post("/in", "", "\x00\x00"), "200"},
		{"packed", post("/in", "Content-Encoding: gzip\r\n", taptest.Compress(t, ".gz", "12345678\n")), "200"},
		{"packed, and too large", post("/in", "Content-Encoding: gzip\r\n", taptest.Compress(t, ".gz", strings.Repeat("x", 1<<20))), "413 the body is larger than 8 bytes: raise record-max"},
		{"packed, and damaged", post("/in", "Content-Encoding: gzip\r\n", "12345678901"), "400 the body is not valid gzip data"},
		{"packed, and cut short", post("/in", "Content-Encoding: gzip\r\n", taptest.Compress(t, ".gz", "1234")[:15]), "400 the body is truncated"},
		{"packed otherwise", post("/in", "Content-Encoding: br\r\n", "x"), "415 the body is encoded as br: send it as it is, or as gzip"},
		{"from a page of another site", post("/in", "Origin: http://evil.example\r\n", "x"), "403 cross-origin request detected"},
		{"a name that was made to point here", strings.Replace(post("/in", "", "x"), "localhost", "evil.example:8080", 1), `421 host "evil.example:8080" is not this machine: use 127.0.0.1 or localhost`},
		{"an address", strings.Replace(post("/in", "", "x"), "localhost", "[::1]:8080", 1), "200"},
		{"less than it says, for ever", "POST /in HTTP/1.1\r\nHost: localhost\r\nContent-Length: 8\r\n\r\n123", "408 the body did not arrive in time"},
		{"chunks that are none", "POST /in HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", "400 the body is truncated"},
		{"a header without end", "POST /in HTTP/1.1\r\nHost: localhost\r\nX: " + strings.Repeat("x", 64<<10), "431"},
		{"no HTTP", "hello\r\n\r\n", "400"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTapFixture(t, text.Config{RecordMax: 8})
				go func() { // reads and acks records until the test ends
					for {
						_, m, err := w.r.Next(t.Context())
						if err != nil {
							return
						}
						w.r.Done(m, nil)
					}
				}()
				c, err := w.ln.dial(t.Context(), "", "")
				if err != nil {
					t.Fatal(err)
				}
				go io.WriteString(c, tc.request) // ends when the connection is closed
				resp, err := http.ReadResponse(bufio.NewReader(c), nil)
				if err != nil {
					t.Fatal(err)
				}
				content, _ := io.ReadAll(resp.Body)
				if got := strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", string(content))); !strings.HasPrefix(got, tc.want) || tc.want == "200" && got != tc.want {
					t.Errorf("got %q, want %q", got, tc.want)
				}
				c.Close()
				_ = w.r.Close()
				if len(w.r.awaitingAck) != 0 || w.r.activeRequests != 0 || w.r.bufferedBytes != 0 {
					t.Errorf("left behind: waiting %d, asking %d, bytes %d", len(w.r.awaitingAck), w.r.activeRequests, w.r.bufferedBytes)
				}
			})
		})
	}
}

// If a client disconnects, its record is not lost, and the resources of its request are released.
func TestTapSurvivesClientDisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTapFixture(t, text.Config{})
		ctx, cancel := context.WithCancel(t.Context())
		response := w.post(ctx, strings.NewReader("x"))
		o, m, err := w.r.Next(t.Context())
		if err != nil || string(o.Body) != "x" {
			t.Fatalf("%q, %v", o.Body, err)
		}
		cancel()
		<-response
		synctest.Wait()
		w.r.Done(m, nil) // No handler is waiting for this ack.
		if len(w.r.awaitingAck) != 0 || w.r.activeRequests != 0 {
			t.Errorf("left behind: %+v", w.r)
		}
		_ = w.r.Close()
	})
}

// A draining tap accepts no more requests. When it closes, it tells the waiting clients that the outcome of their
// records is unknown.
func TestTapDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTapFixture(t, text.Config{})
		acked, neverAcked := w.post(t.Context(), strings.NewReader("a")), (<-chan string)(nil)
		_, m, err := w.r.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		m = append(stream.Position{}, m...)
		neverAcked = w.post(t.Context(), strings.NewReader("b"))
		if _, _, err := w.r.Next(t.Context()); err != nil {
			t.Fatal(err)
		}
		reading, cancel := context.WithCancel(t.Context())
		cancel()
		if _, _, err := w.r.Next(reading); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if got := <-w.post(t.Context(), strings.NewReader("c")); got != "503 this node is shutting down" {
			t.Errorf("while it drains: %s", got)
		}
		w.r.Done(m, nil)
		if got := <-acked; got != "200" {
			t.Errorf("acked while it drains: %s", got)
		}
		if err := w.r.Close(); err != nil {
			t.Error(err)
		}
		if got := <-neverAcked; got != "503 this node is shutting down after accepting the record: it may or may not be acked" {
			t.Errorf("never acked: %s", got)
		}
	})
}

// With real sockets, a port that is in use gives a clear message and exit code 75. Other invalid addresses fail too.
func TestTapReportsListenErrors(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	for _, tc := range []struct {
		in   Listen
		exit int
		err  string
	}{
		{Listen{Listen: ":" + port}, 75, "tap http: 127.0.0.1:" + port + " is in use: stop the process that listens there, or choose another port"},
		{Listen{Listen: "192.0.2.1:80"}, 78, "tap http: listen tcp 192.0.2.1:80: bind: cannot assign requested address"},
		{Listen{Listen: "8080"}, 1, `tap http: listen "8080": write it as 127.0.0.1:8080 or :8080`},
		{Listen{Listen: ":0", Path: "in"}, 1, `tap http: path "in": write it as /in`},
	} {
		tp, err := NewTap(tc.in, text.Config{})
		if err == nil {
			_, err = taptest.Open(t, tp, nil)
		}
		if taptest.ErrorMessage(err) != tc.err || max(1, stream.ExitCode(err)) != tc.exit {
			t.Errorf("%v: error %q of exit code %d, want %q", tc.in, taptest.ErrorMessage(err), stream.ExitCode(err), tc.err)
		}
	}
}

func TestTapAddsOriginHeaders(t *testing.T) {
	tp, err := NewTap(Listen{Listen: "127.0.0.1:0", Path: "/in"}, text.Config{Origin: &text.Origin{Host: "h"}})
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := tp.(*httpTap).serve(ln)
	defer r.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go func() { // ends with the response, or with Close
		resp, err := http.Post("http://"+ln.Addr().String()+"/in", "text/plain", strings.NewReader("a line"))
		if err == nil {
			resp.Body.Close()
		}
	}()
	o, m, err := r.Next(ctx)
	if want := map[string]string{"host": "127.0.0.1", "path": "/in"}; err != nil || !maps.Equal(o.Header, want) {
		t.Errorf("headers %v, %v, want %v", o.Header, err, want)
	}
	r.Done(m, nil)
}
