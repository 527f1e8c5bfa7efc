package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
)

// authServer is a test server on TCP with several tokens, whose secrets all start with "secret".
type authServer struct {
	t       *testing.T
	addr    string
	tokens  sync.Map     // secret -> Token
	changes atomic.Int32 // requests that reached a mutating route

	mu  sync.Mutex
	log bytes.Buffer
}

func (s *authServer) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(line)
}

// logOutput returns the server's log, and fails the test if it contains a secret.
func (s *authServer) logOutput() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.Contains(s.log.String(), "secret") {
		s.t.Errorf("the log has a secret:\n%s", &s.log)
	}
	return s.log.String()
}

func newAuthServer(t *testing.T) *authServer {
	l, err := TCP{Addr: "127.0.0.1:0", Names: []string{"Weir.example"}}.Listen()
	if err != nil {
		t.Fatal(err)
	}
	s := &authServer{t: t, addr: l.Addr().String()}
	for _, token := range []Token{
		{Name: "admin", Can: RightAdmin}, {Name: "reader", Can: RightRead},
		{Name: "of-a", Can: RightAdmin, Pipeline: "a"}, {Name: "old", Can: RightAdmin, ExpiresMS: time.Now().UnixMilli()},
	} {
		s.tokens.Store("secret-"+token.Name, token)
	}
	cfg := Config{Log: slog.New(slog.NewTextHandler(s, nil)), TokenOf: func(secret string) (Token, bool) {
		found, _ := s.tokens.Load(secret)
		token, ok := found.(Token)
		return token, ok
	}}
	serveTable(t, l, cfg, func(t *Table) {
		addMutatingRoute[Remove](t, s, "POST /of/{pipeline}")
		addMutatingRoute[Place](t, s, "POST /some")
		addMutatingRoute[struct{}](t, s, "POST /all")
		addMutatingRoute[struct{ Body echo }](t, s, "POST /body")
		for route, right := range map[string]Right{"GET /open": RightLook, "GET /closed": RightRead} {
			AddStream(t, right, route, route, func(ctx context.Context, _ *struct{}, send func(...int) error) error {
				defer func() { <-ctx.Done() }()
				return send(1)
			})
		}
	})
	return s
}

func addMutatingRoute[In any](t *Table, s *authServer, route string) {
	Add(t, RightSubmit, route, route, func(context.Context, *In) (*struct{}, error) { s.changes.Add(1); return nil, nil })
}

// dial opens a connection and writes raw text to it.
func (s *authServer) dial(text string) net.Conn {
	c, err := net.Dial("tcp", s.addr)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	fmt.Fprint(c, text)
	return c
}

// openRequest sends a raw request, and returns the status code and the connection, which is still open.
func (s *authServer) openRequest(route, host string, headers ...string) (int, net.Conn) {
	c := s.dial(strings.Join(append([]string{route + " HTTP/1.1", "Host: " + host}, headers...), "\r\n") + "\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		s.t.Fatalf("%s: %v", route, err)
	}
	return resp.StatusCode, c
}

// statusOf sends a request, closes the connection, and returns the status code.
func (s *authServer) statusOf(route string, headers ...string) int {
	status, c := s.openRequest(route, "localhost", headers...)
	c.Close()
	return status
}

const bearer = "Authorization: Bearer secret-"

func TestAuthorization(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct {
		route, host string
		headers     []string
		status      int
		logs        string
	}{
		{"POST /all", "localhost", []string{bearer + "admin"}, 204, ""},
		{"POST /all", "weir.example:8", []string{bearer + "admin", "Origin: https://weir.example:8"}, 204, ""},
		{"POST /of/a", "localhost", []string{bearer + "of-a"}, 204, ""},
		{"POST /some?pipeline=a", "localhost", []string{bearer + "of-a"}, 204, ""},
		{"GET /livez", "localhost", []string{bearer + "of-a"}, 200, ""},
		{"POST /all", "localhost", []string{bearer + "admin", "Origin: http://localhost:8"}, 204, ""}, // a proxy has stripped the port
		{"POST /all", "localhost:1", []string{bearer + "admin", "Origin: https://proxy.example", "Sec-Fetch-Site: same-origin"}, 204, ""},
		{"POST /all", "localhost:1", []string{bearer + "admin", "Origin: http://proxy.example:8", "X-Forwarded-Host: proxy.example:8"}, 204, ""},
		{"POST /all", "localhost:1", []string{bearer + "admin", "Origin: http://weir.example"}, 204, ""},

		{"POST /all?token=secret-admin", "localhost", nil, 401, "this needs a token"},
		{"GET /closed", "localhost", nil, 401, "--can read"},
		{"GET /livez", "localhost", []string{"Content-Length: 5"}, 401, "without a body"},
		{"POST /all", "localhost", []string{bearer + "wrong"}, 401, "the token is wrong"},
		{"POST /all", "localhost", []string{"Authorization: secret-admin"}, 401, "Bearer TOKEN"},
		{"POST /all", "localhost", []string{bearer + "old"}, 401, "token old has expired"},
		{"POST /all", "localhost", []string{bearer + "reader"}, 403, "token reader can read"},
		{"POST /of/b", "localhost", []string{bearer + "of-a"}, 403, "name pipeline a"},
		{"POST /of/b?pipeline=a", "localhost", []string{bearer + "of-a"}, 403, "name pipeline a"},
		{"POST /some", "localhost", []string{bearer + "of-a"}, 403, "name pipeline a"},
		{"POST /some?pipeline=b&pipeline=a", "localhost", []string{bearer + "of-a"}, 403, "name pipeline a"},
		{"POST /all?pipeline=a", "localhost", []string{bearer + "of-a"}, 403, "name pipeline a"},
		{"POST /all", "evil.example", []string{bearer + "admin"}, 421, "not a name of this node"},
		{"POST /all", "localhost", []string{bearer + "admin", "Origin: http://evil.example"}, 403, "may not access"},
		{"GET /livez", "localhost:1", []string{"Origin: http://localhost:2"}, 403, "may not access"},
		{"GET /livez", "localhost", []string{"Origin: http://localhost:2", "Sec-Fetch-Site: same-site"}, 403, "may not access"},
		{"GET /page/graph/p", "localhost", []string{"Origin: http://evil.example"}, 403, "may not access"},
		{"GET /livez", "localhost", []string{"Origin: null"}, 403, "may not access"},
		{"POST /body", "localhost", []string{bearer + "admin", "Content-Length: 1000000000"}, 413, "too large"},
	} {
		t.Run(fmt.Sprint(c.route, c.headers), func(t *testing.T) {
			g := newAuthServer(t)
			status, _ := g.openRequest(c.route, c.host, c.headers...)
			if log := g.logOutput(); status != c.status || (g.changes.Load() == 1) != (status == 204) || !strings.Contains(log, c.logs) {
				t.Errorf("status %d, %d changes, log %q; want %d and %q", status, g.changes.Load(), log, c.status, c.logs)
			}
		})
	}
}

func TestRevokedTokenEndsItsRequests(t *testing.T) {
	tier.Slow(t)
	g := newAuthServer(t)
	t.Setenv(TokenEnv, "secret-reader")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	err := Stream(ctx, g.addr, "GET /closed", nil, func(json.RawMessage) error { g.tokens.Clear(); return nil })
	if err == nil || !strings.Contains(err.Error(), "revoked") {
		t.Error(err)
	}
}

// A flood of invalid tokens must neither fill the log nor lock out a valid token.
func TestInvalidTokenFloodIsRateLimited(t *testing.T) {
	tier.In(t, tier.E2E)
	g, start := newAuthServer(t), time.Now()
	const requests = 10_000
	statuses := make(map[int]int)
	for i := range requests {
		statuses[g.statusOf("POST /all", fmt.Sprint(bearer, i))]++
	}
	maxLines := rejectionBurst + int(time.Since(start).Seconds())
	if lines := strings.Count(g.logOutput(), "\n"); lines > maxLines || statuses[401] != lines || statuses[429] != requests-lines {
		t.Errorf("%d lines in the log, at most %d are allowed; answers: %v", lines, maxLines, statuses)
	}
	if status := g.statusOf("POST /all", bearer+"admin"); status != 204 || g.changes.Load() != 1 {
		t.Errorf("a right token: status %d, %d changes", status, g.changes.Load())
	}
}

// Connections that never finish their request are closed eventually, and do not lock out other clients meanwhile.
func TestSlowloris(t *testing.T) {
	tier.In(t, tier.E2E)
	g := newAuthServer(t)
	var slow []net.Conn
	for len(slow) < 3*maxConns && !strings.Contains(g.logOutput(), "too many connections") { // on a busy machine, the first ones may time out meanwhile
		slow = append(slow, g.dial("GET /livez HTTP/1.1\r\nHost: localhost\r\n"))
	}
	if status := g.statusOf("POST /all", bearer+"admin"); status != 204 || !strings.Contains(g.logOutput(), "too many connections") {
		t.Errorf("status %d, log %q", status, g.logOutput())
	}
	for i, c := range slow {
		_ = c.SetReadDeadline(time.Now().Add(6 * readTimeout))
		if _, err := io.ReadAll(c); os.IsTimeout(err) {
			t.Fatalf("connection %d stays open", i)
		}
	}
}

// A body without a Content-Length is only read up to the size limit.
func TestChunkedBodyIsLimited(t *testing.T) {
	tier.Slow(t)
	g := newAuthServer(t)
	c := g.dial("POST /body HTTP/1.1\r\nHost: localhost\r\n" + bearer + "admin\r\nTransfer-Encoding: chunked\r\n\r\n40000000\r\n")
	sent := 0
	for block := make([]byte, 1<<20); sent < 1<<10; sent++ {
		if _, err := c.Write(block); err != nil {
			break
		}
	}
	if sent > 64 || g.changes.Load() != 0 { // allow for the kernel's socket buffers
		t.Errorf("the node took %d MiB", sent)
	}
}

func TestAnonymousRequestsAreBounded(t *testing.T) {
	tier.Slow(t)
	g := newAuthServer(t)
	for range maxAnonymousRequests {
		g.openRequest("GET /open", "localhost")
	}
	if more, other, known := g.statusOf("GET /open"), g.statusOf("GET /livez"), g.statusOf("GET /open", bearer+"reader"); more != 429 || other != 200 || known != 200 {
		t.Errorf("one more: %d, another route: %d, with a token: %d", more, other, known)
	}
}

func TestOneTokenCannotUseAllConnections(t *testing.T) {
	g := newAuthServer(t)
	for range maxRequestsPerToken {
		g.openRequest("GET /closed", "localhost", bearer+"reader")
	}
	if more, other := g.statusOf("GET /livez", bearer+"reader"), g.statusOf("POST /all", bearer+"admin"); more != 429 || other != 204 {
		t.Errorf("one more: %d, another token: %d", more, other)
	}
}
