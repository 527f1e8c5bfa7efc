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

// Limits of the server.
const (
	// headerWait is how long a client may take to send its request: the largest body needs 2 Mbit/s.
	headerWait = 5 * time.Second
	// answerWait is how long a client may take to read a part of an answer, 4 KiB or more.
	answerWait = 15 * time.Second
	// idleWait is how long a connection may sit unused.
	idleWait = time.Minute
	// headerBytesMax is the most a request's head may hold, in bytes.
	headerBytesMax = 16 << 10
	// closeWait is how long answers under way may take once the server stops: a second to gather
	// (Source), as much again to write.
	closeWait = 2 * time.Second
	// endsMax is how many may wait for the end at once; a run has one who does.
	endsMax = 16
)

// Serve answers what is in the table on l until ctx is done, and then those who asked for the status at the end. It closes l and
// returns with nothing running; the error is nil when ctx ended it.
func Serve(ctx context.Context, l net.Listener, t *Table) error {
	srv := &http.Server{
		Handler:                      t.handler(l),
		ErrorLog:                     log.New(t.guard, "", 0),
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            headerWait,
		ReadTimeout:                  headerWait,
		IdleTimeout:                  idleWait,
		MaxHeaderBytes:               headerBytesMax,
		BaseContext:                  func(net.Listener) context.Context { return ctx },
	}
	if l.Addr().Network() != "unix" {
		srv.ConnState = (&conns{guard: t.guard, since: make(map[net.Conn]time.Time)}).change
	}
	served := make(chan error, 1) // length 1: Serve may end before we look
	go func() { served <- srv.Serve(l) }()
	select {
	case err := <-served: // l broke
		return fmt.Errorf("serve the API on %s: %w", l.Addr(), err)
	case <-ctx.Done():
	}
	// The answers under way are given a moment of their own: ctx is over.
	wait, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeWait)
	defer cancel()
	if err := srv.Shutdown(wait); err != nil {
		srv.Close()
	}
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the API on %s: %w", l.Addr(), err)
	}
	return nil
}

// addStatus adds the routes for the status. The node ends with ctx, which ends the contexts of all requests too.
func (t *Table) addStatus(ctx context.Context, src Source) {
	Add(t, RightLook, "GET /v1/status", "Show the cluster", func(ctx context.Context, _ *struct{}) (*Answer[Status], error) {
		return Reply(src.Status(ctx))
	})
	AddStream(t, RightRead, "GET /v1/status/end", "Wait until this node stops, and show its last status", statusWhenEnded(ctx, src))
	t.addStatusAtEnd(RightLook, statusWhenEnded(ctx, src)) // it needs no token, so its callers must not fill the places of the other
}

// statusWhenEnded returns a route that answers when ctx ends. Up to endsMax callers may wait at it.
func statusWhenEnded(ctx context.Context, src Source) func(context.Context, *struct{}, func(...Status) error) error {
	ends := make(chan struct{}, endsMax)
	return func(asked context.Context, _ *struct{}, tell func(...Status) error) error {
		select {
		case ends <- struct{}{}:
			defer func() { <-ends }()
		default:
			return Unavailable.Errorf("%d others wait for the end already", endsMax)
		}
		if err := tell(); err != nil { // the client may now end the node
			return err
		}
		<-asked.Done()
		if ctx.Err() == nil {
			return context.Cause(asked) // the client has gone
		}
		st, err := src.Status(context.WithoutCancel(ctx))
		if err != nil {
			return err
		}
		return tell(st)
	}
}

// handler does what all routes of a listener have in common.
func (t *Table) handler(l net.Listener) http.Handler {
	named, _ := l.(namedListener)
	return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		w := slowWriter{ResponseWriter: out, rc: http.NewResponseController(out)}
		if proxied(r) {
			w.root = rootOf(r)
		}
		defer w.wait() // for what is still to be flushed
		if r.Body == http.NoBody {
			_ = w.rc.SetReadDeadline(time.Time{}) // it would end the context of a request that takes longer
		}
		if r.Header.Get("Content-Type") == "application/x-www-form-urlencoded" {
			r.Header.Del("Content-Type") // curl -d says so of any body; no route takes a form
		}
		h := w.Header()
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("X-Frame-Options", "DENY")
		h.Set("Content-Security-Policy", "default-src 'none'")
		h.Set("Cache-Control", "no-store")
		h.Set("X-Accel-Buffering", "no") // nginx would hold back events and logs
		if l.Addr().Network() != "unix" {
			if err := named.check(r); err != nil {
				t.guard.refuse(w, r, err)
				return
			}
		}
		t.handlerOf(r).ServeHTTP(w, r)
	})
}

// slowWriter gives the client answerWait for each write, however long the answer takes to make.
type slowWriter struct {
	http.ResponseWriter
	rc   *http.ResponseController
	root string // replaces the slash at the start of a Location; "": it stays
}

// statusClientLeft is what huma sets after the real status, if the client has given up meanwhile. net/http would log that as an error.
const statusClientLeft = 499

func (w slowWriter) WriteHeader(status int) {
	if status == statusClientLeft {
		return
	}
	if path, ok := strings.CutPrefix(w.Header().Get("Location"), "/"); ok && w.root != "" {
		w.Header().Set("Location", w.root+path)
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w slowWriter) wait() { _ = w.rc.SetWriteDeadline(time.Now().Add(answerWait)) }

func (w slowWriter) Write(b []byte) (int, error) {
	w.wait()
	return w.ResponseWriter.Write(b)
}

// Unwrap is for http.ResponseController.
func (w slowWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
