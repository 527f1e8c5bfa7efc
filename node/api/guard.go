package api

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"weir/internal/base/serverauth"
	"weir/internal/base/wait"
)

const (
	// exitDenied is the exit code of a command that may not do what it asked for (EX_NOPERM of sysexits.h).
	exitDenied = 77
	// refusalsBurst refusals at once, and then one a second, are explained and logged. All others are answered 429 and only counted.
	refusalsBurst = 30
	// refusedWait is how long the rest of a refused request is read. A connection that is closed with unread bytes may lose the answer.
	refusedWait = 250 * time.Millisecond
	// anonymousMax is how many requests without a token one route works on at once: as many open pages.
	anonymousMax = 64
	// anonymousRate is how many of them begin in a second; the others wait. One may make this node ask all the others.
	anonymousRate = 40
	// tokenRequestsMax is how many requests one token has at once. It leaves connections for the request that revokes the token.
	tokenRequestsMax = connsMax * 3 / 4
	// recheckEvery is how often the token of a request that goes on is checked again.
	recheckEvery = time.Second
)

// guard decides who may ask what over TCP. The mode of its file guards the Unix socket. Its methods may be called concurrently.
type guard struct {
	tokenOf  func(secret string) (Token, bool)
	log      *slog.Logger
	refusals *rate.Limiter
	unlogged atomic.Uint64 // refusals since the last one that was logged

	mu     sync.Mutex
	atWork map[string]int // requests, by the name of their token
}

// routeGuard guards one route.
type routeGuard struct {
	*guard
	right     Right
	anonymous atomic.Int32  // requests without a token that are at work
	pace      *rate.Limiter // of those
}

func newGuard(cfg Config) *guard {
	return &guard{tokenOf: cfg.TokenOf, log: cfg.Log, refusals: rate.NewLimiter(1, refusalsBurst), atWork: make(map[string]int)}
}

// route makes the guard of a route that needs a right.
func (g *guard) route(right Right) *routeGuard {
	return &routeGuard{guard: g, right: right, pace: rate.NewLimiter(anonymousRate, anonymousRate/2)}
}

// serve calls next if the caller may ask for the route, and refuses otherwise. pipeline is the one that the request is confined to;
// "" = none. The context of next ends when the caller's token expires or is revoked.
func (g *routeGuard) serve(w http.ResponseWriter, r *http.Request, pipeline string, next func(context.Context)) {
	if localAddr(r).Network() == "unix" {
		next(r.Context())
		return
	}
	secret := serverauth.BearerToken(r)
	if secret == "" {
		g.serveAnonymous(w, r, next)
		return
	}
	if err := g.check(secret, pipeline); err != nil {
		g.refuse(w, r, err)
		return
	}
	t, _ := g.tokenOf(secret)
	defer g.count(t.Name, -1)
	if g.count(t.Name, 1) > tokenRequestsMax {
		g.refuse(w, r, Busy.Errorf("token %s has %d requests at work: try again", t.Name, tokenRequestsMax))
		return
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	var rechecks sync.WaitGroup
	defer rechecks.Wait()
	defer cancel(nil)
	rechecks.Go(func() { // ended by cancel
		for wait.Sleep(ctx, recheckEvery) == nil {
			if err := g.check(secret, pipeline); err != nil {
				cancel(err)
			}
		}
	})
	next(ctx)
}

func (g *routeGuard) serveAnonymous(w http.ResponseWriter, r *http.Request, next func(context.Context)) {
	atWork := g.anonymous.Add(1)
	defer g.anonymous.Add(-1)
	switch {
	case g.right != RightLook:
		g.refuse(w, r, Unauthorized.Errorf("this needs a token: weir token create NAME --can %s makes one; "+
			"send it as Authorization: Bearer TOKEN, or give it to weir as %s", g.right, TokenEnv))
	case r.Method != http.MethodGet && r.Method != http.MethodHead, r.ContentLength != 0:
		g.refuse(w, r, Unauthorized.Errorf("without a token this node answers only a GET without a body"))
	case atWork > anonymousMax:
		g.refuse(w, r, Busy.Errorf("%d others ask for this without a token: try again, or send one", anonymousMax))
	case g.pace.Wait(r.Context()) != nil:
		Refuse(w, ErrLeft) // or the client has
	default:
		next(r.Context())
	}
}

// check returns an error unless a secret allows the route for a pipeline. No error has the secret.
func (g *routeGuard) check(secret, pipeline string) error {
	switch t, known := g.tokenOf(secret); {
	case !known:
		return Unauthorized.Errorf("the token is wrong, or it was revoked: weir token create makes another")
	case t.ExpiresMS != 0 && t.ExpiresMS <= time.Now().UnixMilli():
		return Unauthorized.Errorf("token %s has expired: weir token create makes another", t.Name)
	case !t.Can.Includes(g.right):
		return Forbidden.Errorf("token %s can %s, and this needs a token with --can %s", t.Name, t.Can, g.right)
	case t.Pipeline != "" && t.Pipeline != pipeline && g.right != RightLook:
		return Forbidden.Errorf("token %s is only for requests that name pipeline %s, as in ?pipeline=%[2]s or %[2]s/ID",
			t.Name, t.Pipeline)
	}
	return nil
}

// count adds to the requests of a token, and returns how many there are.
func (g *guard) count(token string, n int) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.atWork[token] += n; g.atWork[token] == 0 {
		delete(g.atWork, token)
	}
	return g.atWork[token]
}

// refuse answers with an error and ends the connection. It logs the route, not the URL, in which a careless client may have a secret.
func (g *guard) refuse(w http.ResponseWriter, r *http.Request, err error) {
	if !g.note(r.RemoteAddr, "route", r.Pattern, "err", err) && !asError(err).Temporary() {
		err = Errorf(http.StatusTooManyRequests, exitDenied, "this request is refused, as too many others were: ask again later to hear why")
	}
	w.Header().Set("Connection", "close")
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(refusedWait)) // the connection has gone: as good
	Refuse(w, err)
}

// note logs a refusal. It reports false if there are too many: then the next line of the log counts this one.
func (g *guard) note(peer string, why ...any) bool {
	if !g.refusals.Allow() {
		g.unlogged.Add(1)
		return false
	}
	if n := g.unlogged.Swap(0); n > 0 {
		why = append(why, "unlogged", n)
	}
	g.log.With("peer", peer).Warn("request refused", why...)
	return true
}

// Write takes a line that net/http logs. A stranger can cause any number of failed handshakes.
func (g *guard) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	if rest, handshake := strings.CutPrefix(text, "http: TLS handshake error from "); handshake {
		peer, why, _ := strings.Cut(rest, ": ")
		g.note(peer, "err", why)
	} else {
		g.log.Error("the HTTP server has a problem", "err", text)
	}
	return len(line), nil
}
