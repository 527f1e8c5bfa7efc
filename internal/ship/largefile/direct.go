package largefile

// A node without credentials exchanges files with an object store through requests that the node of the tap or the sink has
// signed. This file has what downloads and uploads share.
//
// A signed address is a secret. It exists only in memory and on the encrypted stream between the two nodes, and no error contains
// it or the body of a response, which may echo it.

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// directStallTimeout is how long a request to the store may go without progress. An upload needs that long to drain the
	// socket's buffer on a slow link.
	directStallTimeout = 30 * time.Second
	// probeTimeout is how long a probe waits for its response. A firewall that drops packets delays a role once, by this much.
	probeTimeout = 5 * time.Second
	// directRetryPeriod is how long transient failures are retried without progress, before the bytes take the other path.
	directRetryPeriod = 10 * time.Second
	// detourLifetime is how long a node counts as cut off from the store, so that a long-running role notices a repair.
	detourLifetime = time.Hour
	// maxConcurrentDownloads limits the small objects that a role downloads at a time.
	maxConcurrentDownloads = 64
)

// A SignedRequest lets its holder send one kind of request for one object, for a few minutes.
type SignedRequest struct {
	Method string      `json:"method"`
	URL    string      `json:"url"`
	Header http.Header `json:"header,omitempty"` // covered by the signature
}

// String keeps the address out of any message that prints the request.
func (r SignedRequest) String() string { return "a signed " + r.Method + " request" }

// storeClient follows no redirect, which would pass the signature to another server.
var storeClient = sync.OnceValue(func() *http.Client {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, MaxIdleConnsPerHost: maxConcurrentDownloads,
		IdleConnTimeout: time.Minute, DisableCompression: true, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(true) // With HTTP/2, a retry would reuse the connection that has stalled.
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
})

// A statusError is a response of the store that is no success.
type statusError int

func (e statusError) Error() string { return fmt.Sprintf("it responds with status %d", int(e)) }

// isTransient reports whether a failed request is worth repeating. Status 503 includes SlowDown.
func isTransient(err error) bool {
	status, hasResponse := errors.AsType[statusError](err)
	if !hasResponse {
		return !errors.Is(err, errOtherServer)
	}
	return status >= http.StatusInternalServerError && status != http.StatusNotImplemented ||
		status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
}

var (
	errOtherServer = errors.New("another server responds under its name")
	errStalled     = errors.New("it does not respond")
)

// progressReader restarts a timer whenever it is read.
type progressReader struct {
	io.Reader
	timer   *time.Timer
	timeout time.Duration
}

func (r progressReader) Read(p []byte) (int, error) {
	r.timer.Reset(r.timeout)
	return r.Reader.Read(p)
}

// send makes the request with further headers, and passes a successful response to read. body may be nil.
func (r SignedRequest) send(ctx context.Context, stallTimeout time.Duration, header http.Header, body *io.SectionReader,
	read func(res *http.Response, body io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer timer.Stop()
	req, err := http.NewRequestWithContext(ctx, r.Method, r.URL, nil)
	if err != nil {
		return errors.New("its address is invalid")
	}
	maps.Copy(req.Header, r.Header)
	maps.Copy(req.Header, header)
	req.Header.Set("Accept-Encoding", "identity")
	if body != nil && body.Size() > 0 {
		req.Body, req.ContentLength = io.NopCloser(progressReader{body, timer, stallTimeout}), body.Size()
	}
	res, err := storeClient().Do(req)
	if err == nil {
		defer res.Body.Close()
		if err = statusError(res.StatusCode); res.StatusCode < http.StatusMultipleChoices {
			err = read(res, progressReader{res.Body, timer, stallTimeout})
		}
	} else {
		err = withoutAddress(err)
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// withoutAddress returns the cause of a request's error. That of the client has the address, and may quote a malformed response.
func withoutAddress(err error) error {
	if cause, ok := errors.AsType[*net.OpError](err); ok {
		return cause
	}
	if cause, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return cause
	}
	return errors.New("it gives no valid response")
}

// probe sends a request that grants no data. isGenuine recognizes a response that only the intended store could give. Only a
// busy store is asked again, because it has been reached.
func (r SignedRequest) probe(ctx context.Context, isGenuine func(*http.Response, io.Reader) bool) error {
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for startedAt := time.Now(); ; {
		err := r.send(ctx, probeTimeout, nil, nil, func(res *http.Response, body io.Reader) error {
			if !isGenuine(res, body) {
				return errOtherServer
			}
			return nil
		})
		_, hasResponse := errors.AsType[statusError](err)
		if !hasResponse || !isTransient(err) || time.Since(startedAt) >= probeTimeout || wait.Sleep(ctx, backoff.Next()) != nil {
			return err
		}
	}
}

// A storeRoute records whether a node can exchange files with the store of another node's tap or sink.
type storeRoute struct {
	// probing is a cancelable mutex, held during the transfer that finds that out.
	probing chan struct{}

	mu        sync.Mutex
	isDirect  bool
	obstacle  string // why the bytes take the detour through the node of the tap or the sink; "" if they do not
	blockedAt time.Time
}

// routeKey names the node that transfers, and the one that signs.
type routeKey struct{ host, signer topology.NodeID }

func (s *Scope) route(key routeKey) *storeRoute {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.routes[key] == nil {
		s.routes[key] = &storeRoute{probing: make(chan struct{}, 1)}
	}
	return s.routes[key]
}

func (r *storeRoute) state() (isDirect, isKnown bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isDirect, r.isDirect || r.obstacle != "" && time.Since(r.blockedAt) < detourLifetime
}

// record stores the result of a probe. An obstacle of "" means that the store was reached.
func (r *storeRoute) record(obstacle string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isDirect, r.obstacle, r.blockedAt = obstacle == "", obstacle, time.Now()
}

// forget makes the next transfer probe again, after the store has stopped responding.
func (r *storeRoute) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isDirect = false
}

// describeObstacle returns the text for an error of a signed request, or "" for nil.
func describeObstacle(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprintf("%.200s", err)
}

// isOpen reports whether the route is direct. While that is unknown, one caller at a time runs probe, which may call record.
func (r *storeRoute) isOpen(ctx context.Context, probe func()) bool {
	if isDirect, isKnown := r.state(); isKnown || wait.Acquire(ctx, r.probing) != nil {
		return isDirect
	}
	defer func() { <-r.probing }()
	if _, isKnown := r.state(); !isKnown {
		probe()
	}
	isDirect, _ := r.state()
	return isDirect
}

// Detours returns a sentence for each node whose files pass through another node on their way from or to a store. s may be nil.
func (s *Scope) Detours() (sentences []string) {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	routes := maps.Clone(s.routes)
	s.mu.Unlock()
	for key, route := range routes {
		route.mu.Lock()
		if route.obstacle != "" {
			sentences = append(sentences, fmt.Sprintf("node %s cannot use the object store (%s), so its files pass through node %s",
				key.host, route.obstacle, key.signer))
		}
		route.mu.Unlock()
	}
	slices.Sort(sentences)
	return sentences
}
