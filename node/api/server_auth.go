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
	// exitDenied is the exit code of a command that lacks permission (EX_NOPERM in sysexits.h).
	exitDenied = 77
	// rejectionBurst is the burst size of the rate limit on rejections, which refills at one per second. Within the
	// limit, a rejection is logged and explained to the client. Beyond it, the client gets a bare 429 and the rejection
	// is only counted.
	rejectionBurst = 30
	// rejectLingerTimeout is how long the server keeps reading a rejected request. Closing a connection with unread
	// bytes could make the client lose the response.
	rejectLingerTimeout = 250 * time.Millisecond
	// maxAnonymousRequests limits the concurrent requests without a token on each route. It allows that many browser tabs
	// to show the node's web page at the same time.
	maxAnonymousRequests = 64
	// anonymousPerSecond limits how many requests without a token start per second on each route; the rest wait. Such
	// requests can be expensive, because a single one can make this node query all the others.
	anonymousPerSecond = 40
	// maxRequestsPerToken limits the concurrent requests of one token to part of maxConns, the TCP port's connection limit.
	// A client that abuses a token thus cannot lock out the request that revokes it.
	maxRequestsPerToken = maxConns * 3 / 4
	// tokenRecheckInterval is how often the token of a long-running request is verified again.
	tokenRecheckInterval = time.Second
)

// authorizer enforces access control and request limits on the API's TCP port. Requests on the Unix socket bypass it,
// because the socket's file mode protects them. Its methods may be called concurrently.
//
// Every route requires a Right, which is a permission level. The lowest is RightLook, the permission to see status.
// Its routes are open to GET requests without a token, which get only names and stats (see withhold.go). All other routes need a bearer
// token whose own right, Token.Can, includes theirs. A request that is not allowed gets an error response, which the
// function Refuse writes.
//
// The authorizer holds the state that all routes share, and each route has a routeAuthorizer.
type authorizer struct {
	tokenOf            func(secret string) (Token, bool) // looks up the token that a client presents
	log                *slog.Logger
	rejectLimit        *rate.Limiter // limits how many rejections are logged and explained
	unloggedRejections atomic.Uint64 // rejections since the last one that was logged

	mu       sync.Mutex
	inFlight map[string]int // token name -> requests being served; guarded by mu
}

// routeAuthorizer authorizes the requests for one route.
type routeAuthorizer struct {
	*authorizer
	right        Right
	anonInFlight atomic.Int32  // requests without a token that are being served
	anonLimit    *rate.Limiter // limits the rate at which they start
}

func newAuthorizer(cfg Config) *authorizer {
	return &authorizer{tokenOf: cfg.TokenOf, log: cfg.Log, rejectLimit: rate.NewLimiter(1, rejectionBurst), inFlight: make(map[string]int)}
}

// forRoute returns the authorizer for a route that requires the given right.
func (a *authorizer) forRoute(right Right) *routeAuthorizer {
	return &routeAuthorizer{authorizer: a, right: right, anonLimit: rate.NewLimiter(anonymousPerSecond, anonymousPerSecond/2)}
}

// authorize calls next if the client may use the route, and otherwise responds with an error. pipeline is the pipeline
// that the request is confined to, or "" if there is none. The context passed to next is cancelled when the client's
// token expires or is revoked.
func (a *routeAuthorizer) authorize(w http.ResponseWriter, r *http.Request, pipeline string, next func(context.Context)) {
	if localAddr(r).Network() == "unix" {
		next(r.Context())
		return
	}
	secret := serverauth.BearerToken(r)
	if secret == "" {
		a.serveAnonymous(w, r, next)
		return
	}
	if err := a.checkToken(secret, pipeline); err != nil {
		a.reject(w, r, err)
		return
	}
	t, _ := a.tokenOf(secret)
	defer a.addInFlight(t.Name, -1)
	if a.addInFlight(t.Name, 1) > maxRequestsPerToken {
		a.reject(w, r, Busy.Errorf("token %s has %d requests in progress: try again", t.Name, maxRequestsPerToken))
		return
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	if a.right == RightLook && t.Pipeline != "" {
		ctx = context.WithValue(ctx, tokenScopeKey{}, t.Pipeline)
	}
	var rechecks sync.WaitGroup
	defer rechecks.Wait()
	defer cancel(nil)
	rechecks.Go(func() { // stopped by cancel
		for wait.Sleep(ctx, tokenRecheckInterval) == nil {
			if err := a.checkToken(secret, pipeline); err != nil {
				cancel(err)
			}
		}
	})
	next(ctx)
}

// serveAnonymous handles a request without a token. It calls next only for a GET or HEAD without a body on an open
// route.
func (a *routeAuthorizer) serveAnonymous(w http.ResponseWriter, r *http.Request, next func(context.Context)) {
	inFlight := a.anonInFlight.Add(1)
	defer a.anonInFlight.Add(-1)
	switch {
	case a.right != RightLook:
		a.reject(w, r, Unauthorized.Errorf("this needs a token: create one with weir token create NAME --can %s; "+
			"send it as Authorization: Bearer TOKEN, or give it to weir as %s", a.right, TokenEnv))
	case r.Method != http.MethodGet && r.Method != http.MethodHead, r.ContentLength != 0:
		a.reject(w, r, Unauthorized.Errorf("without a token this node accepts only a GET without a body"))
	case inFlight > maxAnonymousRequests:
		a.reject(w, r, Busy.Errorf("%d other requests without a token are in progress: try again, or send one", maxAnonymousRequests))
	// Allow comes first, because Wait always fails on a stopping node, which may still serve its final status.
	case !a.anonLimit.Allow() && a.anonLimit.Wait(r.Context()) != nil:
		// The wait for the rate limit fails only if the client has disconnected or the node is shutting down. ErrLeft reports
		// the latter.
		Refuse(w, ErrLeft)
	default:
		next(context.WithValue(r.Context(), tokenScopeKey{}, ""))
	}
}

// checkToken returns an error unless the token with this secret may use the route for the given pipeline. Errors never
// contain the secret.
func (a *routeAuthorizer) checkToken(secret, pipeline string) error {
	switch t, known := a.tokenOf(secret); {
	case !known:
		return Unauthorized.Errorf("the token is wrong, or it was revoked: create another with weir token create")
	case t.ExpiresMS != 0 && t.ExpiresMS <= time.Now().UnixMilli():
		return Unauthorized.Errorf("token %s has expired: create another with weir token create", t.Name)
	case !t.Can.Includes(a.right):
		return Forbidden.Errorf("token %s can %s, and this needs a token with --can %s", t.Name, t.Can, a.right)
	case t.Pipeline != "" && t.Pipeline != pipeline && a.right != RightLook:
		return Forbidden.Errorf("token %s is only for requests that name pipeline %s, as in ?pipeline=%[2]s or %[2]s/ID",
			t.Name, t.Pipeline)
	}
	return nil
}

// addInFlight adds n to the number of requests in flight for a token, and returns the new number.
func (a *authorizer) addInFlight(token string, n int) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.inFlight[token] += n; a.inFlight[token] == 0 {
		delete(a.inFlight, token)
	}
	return a.inFlight[token]
}

// reject responds with an error and closes the connection. It logs the route and not the URL, in which a careless
// client may have put a secret.
func (a *authorizer) reject(w http.ResponseWriter, r *http.Request, err error) {
	// Above the rate limit, replace the explanation with a bare 429, unless the error already tells the client to retry.
	if !a.logRejection(r.RemoteAddr, "route", r.Pattern, "err", err) && !asError(err).Temporary() {
		err = Errorf(http.StatusTooManyRequests, exitDenied, "too many rejected requests: try again later to see the reason")
	}
	w.Header().Set("Connection", "close")
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(rejectLingerTimeout)) // fails only if the connection is already closed
	Refuse(w, err)
}

// logRejection logs a rejected request, and reports whether it did. Above the rate limit it only counts the rejection,
// and the next log line includes that count.
func (a *authorizer) logRejection(peer string, attrs ...any) bool {
	if !a.rejectLimit.Allow() {
		a.unloggedRejections.Add(1)
		return false
	}
	if n := a.unloggedRejections.Swap(0); n > 0 {
		attrs = append(attrs, "unlogged", n)
	}
	a.log.With("peer", peer).Warn("request rejected", attrs...)
	return true
}

// Write makes the authorizer the destination of the HTTP server's error log (http.Server.ErrorLog). Anyone can cause
// failed TLS handshakes at any rate, so it limits the log lines about them as it does for rejections.
func (a *authorizer) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	if rest, handshake := strings.CutPrefix(text, "http: TLS handshake error from "); handshake {
		peer, reason, _ := strings.Cut(rest, ": ")
		a.logRejection(peer, "err", reason)
	} else {
		a.log.Error("HTTP server error", "err", text)
	}
	return len(line), nil
}
