// Package endpoint delivers records to an HTTP endpoint, for both http roles and http sinks. It sends the requests,
// and splits a rejected block in halves until it has found the bad lines. It also keeps the requests within what
// the endpoint can take.
//
// Handler is the handler of an http role. It is built on Client, which sinks and the callbacks of jobs use too.
//
// Client.Deliver passes a record, or a range of its lines, to the caller's function Config.Post. That function sends it
// with Client.Do, and turns a failed response into an error with Client.ClassifyResponse. The role's breaker then decides
// whether the error uses an attempt.
//
// The package never sleeps to retry a failure: a record that must be retried goes back to the data path. It starts no
// goroutines.
package endpoint

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"weir/internal/base/dialerror"
	"weir/internal/expr/urltemplate"
	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
	"weir/stream"
)

// maxPingTimeout limits both how long an HTTP/2 connection may be silent before it is pinged, and how long the ping may
// take.
const maxPingTimeout = 15 * time.Second

// Config says which endpoint receives the records, and how.
type Config struct {
	URL         string
	Method      string // "" means POST
	Header      map[string]string
	Dead, Retry []int         // the statuses that make a dead letter, and those that cause a later retry
	Timeout     time.Duration // the time that Post allows for one request
	// Attempts is how many attempts a record gets when it is unclear whether the record or the endpoint is at fault. From
	// that attempt on, such a failure can be blamed on the record.
	Attempts int
	Conns    int  // the maximum number of concurrent requests
	Ordered  bool // The lines of a block must be delivered in order.
	// NonIdempotent gives each record a single request, which is not repeated after a 2xx or 3xx response.
	NonIdempotent   bool
	SendsCredential bool // Requests have a credential, even if no name in URL or Header shows that.
	// Post sends one request by calling Client.Do, and returns the body of a 2xx response.
	Post func(context.Context, *Request) ([]byte, error)
}

// A Client delivers records to one endpoint. Its methods are safe for concurrent use.
type Client struct {
	cfg          Config
	url          *urltemplate.Template
	name         string // the method and origin, for error messages
	statusPolicy StatusPolicy
	pooled       *http.Transport // reuses connections
	unpooled     *http.Transport // opens a new connection for each request
	gate         requestGate     // adapts the rate and the concurrency of requests to the endpoint
	results      resultCache     // the results of partly delivered blocks, so that a retry does not post their lines again

	conflicts conflictTracker // recognizes a 409 that a retry has caused
}

// New creates a client. Any error is a *stream.ConfigError.
func New(cfg Config) (*Client, error) {
	t, err := urltemplate.Parse(cfg.URL)
	if err != nil {
		return nil, &stream.ConfigError{Err: fmt.Errorf("http: %w", err)}
	}
	cfg.Method = strings.ToUpper(cmp.Or(cfg.Method, http.MethodPost))
	if strings.ContainsFunc(cfg.Method, func(c rune) bool { return c < 'A' || c > 'Z' }) {
		return nil, &stream.ConfigError{Err: fmt.Errorf("http: %.20q is not a method", cfg.Method)}
	}
	for name, value := range cfg.Header {
		if u, err := url.Parse("//" + value); strings.EqualFold(name, "Host") && (err != nil || u.Host != value) {
			return nil, &stream.ConfigError{Err: errors.New("http: the header Host must be a name or NAME:PORT, as in app.example")}
		}
	}
	c := &Client{cfg: cfg, url: t, name: strings.ToLower(cfg.Method) + " " + t.Origin(), pooled: NewTransport(cfg.Timeout)}
	c.gate.setUp(cfg.Conns)
	c.statusPolicy = StatusPolicy{
		Dead: cfg.Dead, Retry: cfg.Retry, SendsCredential: cfg.SendsCredential || urltemplate.HasCredential(cfg.URL, cfg.Header),
		Secrets:       urltemplate.CollectSecrets(cfg.URL, slices.Collect(maps.Values(cfg.Header))...),
		NonIdempotent: cfg.NonIdempotent,
	}
	c.pooled.MaxConnsPerHost, c.pooled.MaxIdleConns, c.pooled.MaxIdleConnsPerHost = cfg.Conns, cfg.Conns, cfg.Conns
	c.pooled.Proxy = proxyWithoutResend
	c.unpooled = NewTransport(cfg.Timeout)
	c.unpooled.DisableKeepAlives = true
	c.unpooled.Proxy = proxyWithoutResend
	return c, nil
}

// NewTransport returns a transport that uses pings to detect and close a dead HTTP/2 connection. By default, net/http
// would keep using it forever.
func NewTransport(timeout time.Duration) *http.Transport {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.MaxResponseHeaderBytes = maxHeaderBytes
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: min(timeout/2, maxPingTimeout), PingTimeout: min(timeout, maxPingTimeout)}
	return t
}

// Close closes the idle connections now, and the others once they become idle.
func (c *Client) Close() { c.pooled.CloseIdleConnections() }

// A Request is one HTTP request for a record, or for a part of it.
type Request struct {
	Record *stream.Record
	// Part identifies the lines of the record that the request covers: "-0-499" means lines 0 to 499, and "" the entire
	// record.
	Part string
	// Moved counts the body bytes that have been sent and received so far.
	Moved atomic.Int64

	// Config.Post sets the next two fields. Config.Header overrides ContentType, and Header overrides Config.Header.
	ContentType string
	Header      map[string]string
	// ResponseType is the Content-Type of the response. Config.Post sets it.
	ResponseType string
	// TemporaryTarget is where a temporary redirect has led, without secrets, or "". Client.Do sets it.
	TemporaryTarget string

	body    []byte
	url     *url.URL
	isRetry bool // The same request has failed before.
}

// Body returns the lines of the record that the request covers, unless SetBody has replaced them.
func (q *Request) Body() []byte { return q.body }

// SetBody replaces what the request sends. The URL retains the fields of the record.
func (q *Request) SetBody(body []byte) { q.body = body }

// maxSmallBodyBytes is the largest body that a socket accepts in one write. Counting the bytes of such a body would not
// show any real progress.
const maxSmallBodyBytes = 16 << 10

// bodyReader returns a reader of the request body. A small body is not wrapped in a counter, because net/http sends the
// headers in a separate packet unless it can see that the body is in memory.
func (q *Request) bodyReader() io.ReadCloser {
	body := io.NopCloser(bytes.NewReader(q.body))
	if len(q.body) <= maxSmallBodyBytes {
		return body
	}
	return &countingReader{body, &q.Moved}
}

// requestProgress records how far a request got. httptrace callbacks set its fields.
type requestProgress struct {
	// connected means that the request got a connection, reused that it was an idle one from the pool, and multiplexed
	// that it speaks HTTP/2.
	connected, reused, multiplexed, wroteHeaders, gotResponse atomic.Bool
}

type progressKey struct{}

var (
	errNoResponse  = errors.New("the connection was closed without a response")
	errUnprocessed = errors.New("the server rejected the request without processing it")
)

// resendError returns the error that takes the place of net/http's own second try of a request, or nil if nothing has been
// sent yet. Over HTTP/2, net/http tries again only if the server has not processed the request (RFC 9113, section 8.7).
func (p *requestProgress) resendError() error {
	switch {
	case !p.wroteHeaders.Load():
		return nil
	case p.multiplexed.Load():
		return errUnprocessed
	}
	return errNoResponse
}

// isUnprocessed reports whether an HTTP/2 server has guaranteed, by GOAWAY or REFUSED_STREAM, that a failed request had no
// effect. net/http exports no error for the two cases in which it gives up by itself.
func isUnprocessed(err error) bool {
	return err != nil && (errors.Is(err, errUnprocessed) ||
		strings.HasPrefix(err.Error(), "http2: Transport received GOAWAY") || strings.Contains(err.Error(), "; REFUSED_STREAM"))
}

// proxyWithoutResend is the Proxy function of both transports. net/http calls it before each try, which makes it the
// place to prevent a second try of a request that was already sent. Otherwise net/http would repeat a GET, or a request
// with an Idempotency-Key, on every idle connection in turn.
func proxyWithoutResend(req *http.Request) (*url.URL, error) {
	if progress, ok := req.Context().Value(progressKey{}).(*requestProgress); ok {
		if err := progress.resendError(); err != nil {
			return nil, err
		}
	}
	return http.ProxyFromEnvironment(req)
}

// send sends a request, and decompresses the body of its response. If it fails, connected reports whether the endpoint may
// have processed the request.
//
// Servers close connections. A request is therefore sent once more on a new one if an HTTP/2 server has not processed it,
// or if it gets no response on a reused HTTP/1 connection. A record that has failed before gets a new connection right
// away, because the pooled ones may be dead.
func (c *Client) send(ctx context.Context, q *Request) (resp *http.Response, connected bool, err error) {
	transport, progress := c.pooled, new(requestProgress)
	if q.isRetry {
		transport = c.unpooled
	}
	resp, err = transport.RoundTrip(c.newHTTPRequest(ctx, q, progress))
	lostOnReuse := err != nil && progress.reused.Load() && !progress.multiplexed.Load() && !progress.gotResponse.Load()
	if lostOnReuse {
		c.conflicts.markUnsettled(q.idempotencyKey())
	}
	// The repeated request first waits for the role's rate limit (stream.Pace).
	if (lostOnReuse || isUnprocessed(err)) && stream.Pace(ctx, 1) == nil && ctx.Err() == nil {
		progress = new(requestProgress)
		resp, err = c.unpooled.RoundTrip(c.newHTTPRequest(ctx, q, progress))
	}
	if err == nil {
		resp.Body = &countingReader{resp.Body, &q.Moved}
		decodeBody(resp)
		return resp, true, nil
	}
	if isUnprocessed(err) {
		return nil, false, errUnprocessed
	}
	if progress.connected.Load() {
		c.conflicts.markUnsettled(q.idempotencyKey())
	}
	if cert, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		// The cause may be this machine's trust store, so mark the error as local: another node may still succeed.
		return nil, false, &stream.ConfigError{Err: health.MarkLocal(dialerror.AdviseOnTrust(cert))}
	}
	switch {
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case errors.Is(err, io.EOF):
		err = errNoResponse
	case progress.connected.Load():
		err = c.statusPolicy.Secrets.RedactError(err)
	default:
		err = dialerror.Explain(err)
	}
	return nil, progress.connected.Load(), err
}

// newHTTPRequest builds the http.Request for q, with a trace that updates progress.
func (c *Client) newHTTPRequest(ctx context.Context, q *Request, progress *requestProgress) *http.Request {
	ctx = httptrace.WithClientTrace(context.WithValue(ctx, progressKey{}, progress), &httptrace.ClientTrace{
		// net/http may retry a request on another connection. The earlier connection then counts only if the headers were
		// written to it.
		GetConn: func(string) { progress.connected.Store(progress.wroteHeaders.Load()) },
		GotConn: func(got httptrace.GotConnInfo) {
			secure, ok := got.Conn.(*tls.Conn)
			progress.multiplexed.Store(ok && secure.ConnectionState().NegotiatedProtocol == "h2")
			progress.connected.Store(true)
			progress.reused.Store(got.Reused)
		},
		WroteHeaders:         func() { progress.wroteHeaders.Store(true) },
		GotFirstResponseByte: func() { progress.gotResponse.Store(true) },
	})
	req := (&http.Request{Method: c.cfg.Method, URL: q.url, Host: q.url.Host, Header: make(http.Header), Body: http.NoBody}).WithContext(ctx)
	if c.hasBody() {
		req.Header.Set("Content-Type", q.ContentType)
	}
	if c.hasBody() && len(q.body) > 0 {
		// HTTP/2 calls GetBody before its own retries, whose backoff would use up the request's timeout.
		req.GetBody = func() (io.ReadCloser, error) { return q.bodyReader(), progress.resendError() }
		req.Body = q.bodyReader()
		req.ContentLength = int64(len(q.body))
	}
	if u := q.url.User; u != nil {
		password, _ := u.Password()
		req.SetBasicAuth(u.Username(), password)
	}
	req.Header.Set("User-Agent", "weir")
	setHeaders(req.Header, q.Record.Header)
	for _, header := range [...]map[string]string{c.cfg.Header, q.Header} {
		for name, value := range header {
			req.Header.Set(name, value)
		}
	}
	req.Host = cmp.Or(req.Header.Get("Host"), req.Host) // net/http ignores a Host entry in Header.
	return req
}

// hasBody reports whether the record is sent as the body of its request.
func (c *Client) hasBody() bool {
	m := c.cfg.Method
	return !onlyReads(m) && (m != http.MethodDelete || !c.url.HasFields())
}

// ClassifyResponse returns nil for a 2xx response to q. For any other, it reads the start of the body and returns the
// error from StatusPolicy.Classify. A 409 that a retry of q has caused is a stream.Defer instead.
func (c *Client) ClassifyResponse(q *Request, resp *http.Response) error {
	if resp.StatusCode/100 == 2 {
		c.conflicts.markSettled(q.idempotencyKey())
		return nil
	}
	start, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodyBytes)) // Only the status matters.
	err := c.statusPolicy.Classify(resp, start)
	switch status := resp.StatusCode; {
	case status >= 500 && status != http.StatusServiceUnavailable: // A gateway may have given up on a server that is still working.
		c.conflicts.markUnsettled(q.idempotencyKey())
	case status == http.StatusConflict && !slices.Contains(c.cfg.Dead, status) && !slices.Contains(c.cfg.Retry, status) && c.isOwnConflict(q):
		delay := max(parseRetryAfter(resp, time.Now()), conflictRetryDelay)
		// The wait is no outage.
		return breaker.MarkDecided(stream.Defer(delay, errors.New(err.Error())), breaker.Decision{Action: breaker.Hold, Delay: delay})
	}
	return err
}

// isOwnConflict reports whether an earlier try of q may have caused its 409.
func (c *Client) isOwnConflict(q *Request) bool {
	// Another node may have sent a repeated record. The parts of a bisected block are exempt, or a real conflict would be
	// waited out at each level. So is a request whose earlier attempt was itself a real conflict.
	mayHaveBeenSent := q.Record.Repeated || q.Record.Attempt > 1
	if mayHaveBeenSent && (q.Part == "" || c.url.HasFields()) && !c.conflicts.hadRealConflict(q.idempotencyKey()) {
		c.conflicts.markUnsettled(q.idempotencyKey())
	}
	return c.conflicts.isOwnConflict(q.idempotencyKey(), c.cfg.Timeout)
}

// Secrets returns the parts of the URL and the headers that no message may show.
func (c *Client) Secrets() urltemplate.Secrets { return c.statusPolicy.Secrets }

// A countingReader adds the number of bytes read to n.
type countingReader struct {
	io.ReadCloser
	n *atomic.Int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.ReadCloser.Read(p)
	c.n.Add(int64(n))
	return n, err
}
