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

// guarded is a table on TCP with some tokens, whose secrets all begin with "secret".
type guarded struct {
	t       *testing.T
	addr    string
	tokens  sync.Map // of Token, by secret
	changes atomic.Int32

	mu  sync.Mutex
	log bytes.Buffer
}

func (g *guarded) Write(line []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.log.Write(line)
}

// logged returns the log, which must have no secret.
func (g *guarded) logged() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if strings.Contains(g.log.String(), "secret") {
		g.t.Errorf("the log has a secret:\n%s", &g.log)
	}
	return g.log.String()
}

func newGuarded(t *testing.T) *guarded {
	l, err := TCP{Addr: "127.0.0.1:0", Names: []string{"Weir.example"}}.Listen()
	if err != nil {
		t.Fatal(err)
	}
	g := &guarded{t: t, addr: l.Addr().String()}
	for _, token := range []Token{
		{Name: "admin", Can: RightAdmin}, {Name: "reader", Can: RightRead},
		{Name: "of-a", Can: RightAdmin, Pipeline: "a"}, {Name: "old", Can: RightAdmin, ExpiresMS: time.Now().UnixMilli()},
	} {
		g.tokens.Store("secret-"+token.Name, token)
	}
	cfg := Config{Log: slog.New(slog.NewTextHandler(g, nil)), TokenOf: func(secret string) (Token, bool) {
		found, _ := g.tokens.Load(secret)
		token, ok := found.(Token)
		return token, ok
	}}
	serveTable(t, l, cfg, func(t *Table) {
		addChange[Remove](t, g, "POST /of/{pipeline}")
		addChange[Place](t, g, "POST /some")
		addChange[struct{}](t, g, "POST /all")
		addChange[struct{ Body echo }](t, g, "POST /body")
		for route, right := range map[string]Right{"GET /open": RightLook, "GET /closed": RightRead} {
			AddStream(t, right, route, route, func(ctx context.Context, _ *struct{}, tell func(...int) error) error {
				defer func() { <-ctx.Done() }()
				return tell(1)
			})
		}
	})
	return g
}

func addChange[In any](t *Table, g *guarded, route string) {
	Add(t, RightSubmit, route, route, func(context.Context, *In) (*struct{}, error) { g.changes.Add(1); return nil, nil })
}

// dial opens a connection and sends some text.
func (g *guarded) dial(text string) net.Conn {
	c, err := net.Dial("tcp", g.addr)
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { c.Close() })
	fmt.Fprint(c, text)
	return c
}

// open sends a request as it is written, and returns the status of the answer.
func (g *guarded) open(route, host string, headers ...string) (int, net.Conn) {
	c := g.dial(strings.Join(append([]string{route + " HTTP/1.1", "Host: " + host}, headers...), "\r\n") + "\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		g.t.Fatalf("%s: %v", route, err)
	}
	return resp.StatusCode, c
}

func (g *guarded) ask(route string, headers ...string) int {
	status, c := g.open(route, "localhost", headers...)
	c.Close()
	return status
}

const bearer = "Authorization: Bearer secret-"

func TestGuard(t *testing.T) {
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
		{"POST /all", "localhost", []string{bearer + "admin", "Origin: http://localhost:8"}, 204, ""}, // a proxy has dropped the port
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
		{"POST /all", "evil.example", []string{bearer + "admin"}, 421, "no name of this node"},
		{"POST /all", "localhost", []string{bearer + "admin", "Origin: http://evil.example"}, 403, "may not ask"},
		{"GET /livez", "localhost:1", []string{"Origin: http://localhost:2"}, 403, "may not ask"},
		{"GET /livez", "localhost", []string{"Origin: http://localhost:2", "Sec-Fetch-Site: same-site"}, 403, "may not ask"},
		{"GET /page/graph/p", "localhost", []string{"Origin: http://evil.example"}, 403, "may not ask"},
		{"GET /livez", "localhost", []string{"Origin: null"}, 403, "may not ask"},
		{"POST /body", "localhost", []string{bearer + "admin", "Content-Length: 1000000000"}, 413, "too large"},
	} {
		t.Run(fmt.Sprint(c.route, c.headers), func(t *testing.T) {
			g := newGuarded(t)
			status, _ := g.open(c.route, c.host, c.headers...)
			if log := g.logged(); status != c.status || (g.changes.Load() == 1) != (status == 204) || !strings.Contains(log, c.logs) {
				t.Errorf("status %d, %d changes, log %q; want %d and %q", status, g.changes.Load(), log, c.status, c.logs)
			}
		})
	}
}

func TestRevokedTokenEndsItsRequests(t *testing.T) {
	tier.Slow(t)
	g := newGuarded(t)
	t.Setenv(TokenEnv, "secret-reader")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	err := Stream(ctx, g.addr, "GET /closed", nil, func(json.RawMessage) error { g.tokens.Clear(); return nil })
	if err == nil || !strings.Contains(err.Error(), "revoked") {
		t.Error(err)
	}
}

// A flood of wrong tokens does not fill the log, and does not keep a right token out.
func TestWrongTokensFlood(t *testing.T) {
	tier.In(t, tier.E2E)
	g, began := newGuarded(t), time.Now()
	const requests = 10_000
	answers := make(map[int]int)
	for i := range requests {
		answers[g.ask("POST /all", fmt.Sprint(bearer, i))]++
	}
	most := refusalsBurst + int(time.Since(began).Seconds())
	if lines := strings.Count(g.logged(), "\n"); lines > most || answers[401] != lines || answers[429] != requests-lines {
		t.Errorf("%d lines in the log, at most %d are allowed; answers: %v", lines, most, answers)
	}
	if status := g.ask("POST /all", bearer+"admin"); status != 204 || g.changes.Load() != 1 {
		t.Errorf("a right token: status %d, %d changes", status, g.changes.Load())
	}
}

// Clients that never finish their request are closed, and keep nobody out meanwhile.
func TestSlowloris(t *testing.T) {
	tier.In(t, tier.E2E)
	g := newGuarded(t)
	var slow []net.Conn
	for len(slow) < 3*connsMax && !strings.Contains(g.logged(), "too many connections") { // on a busy machine the first time out meanwhile
		slow = append(slow, g.dial("GET /livez HTTP/1.1\r\nHost: localhost\r\n"))
	}
	if status := g.ask("POST /all", bearer+"admin"); status != 204 || !strings.Contains(g.logged(), "too many connections") {
		t.Errorf("status %d, log %q", status, g.logged())
	}
	for i, c := range slow {
		_ = c.SetReadDeadline(time.Now().Add(6 * headerWait))
		if _, err := io.ReadAll(c); os.IsTimeout(err) {
			t.Fatalf("connection %d stays open", i)
		}
	}
}

// A body that does not say its length is read up to the limit only.
func TestEndlessBody(t *testing.T) {
	tier.Slow(t)
	g := newGuarded(t)
	c := g.dial("POST /body HTTP/1.1\r\nHost: localhost\r\n" + bearer + "admin\r\nTransfer-Encoding: chunked\r\n\r\n40000000\r\n")
	sent := 0
	for block := make([]byte, 1<<20); sent < 1<<10; sent++ {
		if _, err := c.Write(block); err != nil {
			break
		}
	}
	if sent > 64 || g.changes.Load() != 0 { // the kernel has buffers
		t.Errorf("the node took %d MiB", sent)
	}
}

func TestAnonymousRequestsAreBounded(t *testing.T) {
	tier.Slow(t)
	g := newGuarded(t)
	for range anonymousMax {
		g.open("GET /open", "localhost")
	}
	if more, other, known := g.ask("GET /open"), g.ask("GET /livez"), g.ask("GET /open", bearer+"reader"); more != 429 || other != 200 || known != 200 {
		t.Errorf("one more: %d, another route: %d, with a token: %d", more, other, known)
	}
}

func TestOneTokenLeavesRoom(t *testing.T) {
	g := newGuarded(t)
	for range tokenRequestsMax {
		g.open("GET /closed", "localhost", bearer+"reader")
	}
	if more, other := g.ask("GET /livez", bearer+"reader"), g.ask("POST /all", bearer+"admin"); more != 429 || other != 204 {
		t.Errorf("one more: %d, another token: %d", more, other)
	}
}
