package api

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"time"
)

// Limits of the HTTP server.
const (
	// readTimeout is how long a client may take to send its request. To send the largest body, 1 MiB, in that time, a
	// client needs 2 Mbit/s.
	readTimeout = 5 * time.Second
	// writeTimeout is how long a client may take to accept one write of a response. Because net/http buffers 4 KiB, a
	// client must read at least that much in this time.
	writeTimeout = 15 * time.Second
	// idleTimeout is how long an unused connection stays open.
	idleTimeout = time.Minute
	// maxHeaderBytes limits the size of the request line and headers.
	maxHeaderBytes = 16 << 10
	// shutdownTimeout is how long pending responses may take once the server stops. The slowest is the final status: the
	// status of the cluster at the moment when this node stops, for which clients can wait. Collecting it from the other
	// nodes may take one second, and sending it another.
	shutdownTimeout = 2 * time.Second
	// maxExitWaiters limits the clients that may concurrently wait for this node to exit, in order to get its final status.
	// A CLI command that supervises the node needs only one such request.
	maxExitWaiters = 16
)

// Serve runs a node's HTTP server. It serves the routing table t on l until ctx is done, and then sends the final status
// to the clients that are waiting for it. Serve closes l, and leaves no goroutine running. It returns nil if ctx stopped
// it.
func Serve(ctx context.Context, l net.Listener, t *Table) error {
	srv := &http.Server{
		Handler: t.rootHandler(l),
		// Anyone can cause a log line about a failed TLS handshake. The error log therefore goes through t.auth, which
		// already limits the rate of log lines about rejected clients.
		ErrorLog:                     log.New(t.auth, "", 0),
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            readTimeout,
		ReadTimeout:                  readTimeout,
		IdleTimeout:                  idleTimeout,
		MaxHeaderBytes:               maxHeaderBytes,
		BaseContext:                  func(net.Listener) context.Context { return ctx },
	}
	if l.Addr().Network() != "unix" {
		srv.ConnState = (&connLimiter{auth: t.auth, idleSince: make(map[net.Conn]time.Time)}).onStateChange
	}
	served := make(chan error, 1) // buffered, because srv.Serve may return before anyone receives
	go func() { served <- srv.Serve(l) }()
	select {
	case err := <-served: // the listener failed
		return fmt.Errorf("serve the API on %s: %w", l.Addr(), err)
	case <-ctx.Done():
	}
	t.status.lingerForWatchers()
	// ctx is already done, so pending responses get a timeout of their own.
	graceCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	if err := srv.Shutdown(graceCtx); err != nil {
		srv.Close()
	}
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the API on %s: %w", l.Addr(), err)
	}
	return nil
}

// addStatusRoutes registers the routes for the current and the final status. ctx is done when the node stops, which
// also cancels the contexts of all requests.
func (t *Table) addStatusRoutes(ctx context.Context, src Source) {
	t.status = newStatusServer(ctx, src)
	Add(t, RightLook, "GET /v1/status", "Show the cluster", t.status.serve)
	// The final status needs a token with the permission to read data.
	AddStream(t, RightRead, "GET /v1/status/end", "Wait until this node stops, and show its last status", finalStatusHandler(ctx, src))
}

// finalStatusHandler returns a handler that waits until ctx is done, and then sends the cluster's status. It allows up
// to maxExitWaiters concurrent requests.
func finalStatusHandler(ctx context.Context, src Source) func(context.Context, *struct{}, func(...Status) error) error {
	waiterSlots := make(chan struct{}, maxExitWaiters)
	return func(reqCtx context.Context, _ *struct{}, send func(...Status) error) error {
		select {
		case waiterSlots <- struct{}{}:
			defer func() { <-waiterSlots }()
		default:
			return Unavailable.Errorf("%d other clients are already waiting for this node to stop", maxExitWaiters)
		}
		// A send without values only starts the response. That tells the client that it is registered, and can now stop the
		// node without missing the final status.
		if err := send(); err != nil {
			return err
		}
		<-reqCtx.Done()
		if ctx.Err() == nil {
			return context.Cause(reqCtx) // the client has disconnected
		}
		st, err := src.Status(context.WithoutCancel(ctx))
		if err != nil {
			return err
		}
		return send(st)
	}
}

// rootHandler returns the handler for all requests on l. It applies write deadlines and security headers, checks the
// Host and Origin headers of TCP requests, and then dispatches to the route.
func (t *Table) rootHandler(l net.Listener) http.Handler {
	// A namedListener knows the host names under which the node may be addressed. Any other listener yields the zero value,
	// which accepts only loopback names and the address on which the request arrived.
	hostChecker, _ := l.(namedListener)
	return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		w := deadlineWriter{ResponseWriter: out, rc: http.NewResponseController(out)}
		if isProxied(r) {
			w.relativeRoot = relativeRoot(r)
		}
		defer w.extendDeadline() // covers the final flush after the handler returns
		if r.Body == http.NoBody {
			_ = w.rc.SetReadDeadline(time.Time{}) // the deadline would cancel the context of a long-running request
		}
		if r.Header.Get("Content-Type") == "application/x-www-form-urlencoded" {
			r.Header.Del("Content-Type") // curl -d sets this for any body, and no route accepts a form
		}
		h := w.Header()
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("X-Frame-Options", "DENY")
		h.Set("Content-Security-Policy", "default-src 'none'")
		h.Set("Cache-Control", "no-store")
		h.Set("X-Accel-Buffering", "no") // otherwise nginx would buffer the event and log streams
		if l.Addr().Network() != "unix" {
			if err := hostChecker.checkHostAndOrigin(r); err != nil {
				t.auth.reject(w, r, err)
				return
			}
		}
		t.mux.ServeHTTP(w, r)
	})
}

// deadlineWriter is a ResponseWriter that applies writeTimeout to each write and not to the entire response, so that a
// response can stream indefinitely. Behind a proxy, it also makes Location headers relative.
type deadlineWriter struct {
	http.ResponseWriter
	rc *http.ResponseController
	// relativeRoot is a relative URL from the request's path to the node's root, such as "./../". It replaces the leading
	// slash of a Location header, because a proxy may have added a path prefix. It is empty without a proxy.
	relativeRoot string
}

// statusClientClosed is the status code that huma, the API framework, writes when a client has disconnected, even if
// the response already has a status code. WriteHeader drops it, because net/http logs a second status code as an error.
const statusClientClosed = 499

func (w deadlineWriter) WriteHeader(status int) {
	if status == statusClientClosed {
		return
	}
	if path, ok := strings.CutPrefix(w.Header().Get("Location"), "/"); ok && w.relativeRoot != "" {
		w.Header().Set("Location", w.relativeRoot+path)
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w deadlineWriter) extendDeadline() { _ = w.rc.SetWriteDeadline(time.Now().Add(writeTimeout)) }

func (w deadlineWriter) Write(b []byte) (int, error) {
	w.extendDeadline()
	return w.ResponseWriter.Write(b)
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (w deadlineWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
