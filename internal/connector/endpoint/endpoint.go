// Package endpoint gives records to an HTTP endpoint, for roles and sinks alike: it makes the requests, takes blocks apart, and
// decides whether an answer is the fault of a record.
//
//	Deliver ──> the record, or parts of it ──> Config.Post ──> Do ──> Outcome ──> BlameTracker.Finish
//
// It never waits out a failure: a record that has to come again goes back to package stream. It starts no goroutine.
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
	"weir/internal/health"
	"weir/internal/urltemplate"
	"weir/node/post"
	"weir/stream"
)

// pingMax is how long a connection of HTTP/2 may be silent before it gets a ping, and how long the answer may take.
const pingMax = 15 * time.Second

// Config says which endpoint gets records, and how.
type Config struct {
	URL         string
	Method      string // "" = POST
	Header      map[string]string
	Dead, Retry []int         // see Table
	Timeout     time.Duration // that Post allows
	Attempts    int           // a record is blamed for what may be the endpoint's fault from this attempt on
	Conns       int           // requests at once
	Ordered     bool          // no line of a block overtakes another
	// Post makes one request by Do, and returns the body of a 2xx.
	Post func(context.Context, *Request) ([]byte, error)
}

// Client is an endpoint. Its methods may be called concurrently.
type Client struct {
	cfg   Config
	url   *urltemplate.Template
	name  string // in errors
	table StatusPolicy
	kept  *http.Transport // its connections are used again
	fresh *http.Transport // a connection for each request
	judge BlameTracker
	memo  memo
}

// New makes a client. Its error is a *stream.ConfigError.
func New(cfg Config) (*Client, error) {
	t, err := urltemplate.Parse(cfg.URL)
	if err != nil {
		return nil, &stream.ConfigError{Err: fmt.Errorf("http: %w", err)}
	}
	cfg.Method = strings.ToUpper(cmp.Or(cfg.Method, http.MethodPost))
	if strings.ContainsFunc(cfg.Method, func(c rune) bool { return c < 'A' || c > 'Z' }) {
		return nil, &stream.ConfigError{Err: fmt.Errorf("http: %.20q is no method", cfg.Method)}
	}
	for name, value := range cfg.Header {
		if u, err := url.Parse("//" + value); strings.EqualFold(name, "Host") && (err != nil || u.Host != value) {
			return nil, &stream.ConfigError{Err: errors.New("http: the header Host must be a name or NAME:PORT, as in app.example")}
		}
	}
	c := &Client{cfg: cfg, url: t, name: strings.ToLower(cfg.Method) + " " + t.Origin(), kept: NewTransport(cfg.Timeout)}
	c.table = StatusPolicy{cfg.Dead, cfg.Retry, urltemplate.CollectSecrets(cfg.URL, slices.Collect(maps.Values(cfg.Header))...)}
	c.kept.MaxConnsPerHost, c.kept.MaxIdleConns, c.kept.MaxIdleConnsPerHost = cfg.Conns, cfg.Conns, cfg.Conns
	c.kept.Proxy = once
	c.fresh = NewTransport(cfg.Timeout)
	c.fresh.DisableKeepAlives = true
	return c, nil
}

// NewTransport returns one that closes a connection of HTTP/2 which has gone silent. net/http would use it for ever.
func NewTransport(timeout time.Duration) *http.Transport {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.MaxResponseHeaderBytes = post.HeaderBytesMax
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: min(timeout/2, pingMax), PingTimeout: min(timeout, pingMax)}
	return t
}

// Close closes the idle connections, and the others when they are not in use any more.
func (c *Client) Close() { c.kept.CloseIdleConnections() }

// Request is one request for a record.
type Request struct {
	Record *stream.Record
	Part   string       // the lines that it has, from 0, as in -0-499; "": all
	Moved  atomic.Int64 // bytes of bodies, either way

	// Post sets these. Config.Header goes over ContentType, and Header over Config.Header.
	ContentType string
	Header      map[string]string

	body  []byte
	url   *url.URL
	again bool // it has failed before
}

// smallBody is the largest body that a socket takes at once, so that sending it shows no progress.
const smallBody = 16 << 10

// reader returns the body. net/http sends the headers in a packet of their own, unless it sees that the body is in memory.
func (q *Request) reader() io.ReadCloser {
	body := io.NopCloser(bytes.NewReader(q.body))
	if len(q.body) <= smallBody {
		return body
	}
	return &counting{body, &q.Moved}
}

// trace is how far a request came.
type trace struct {
	connected, reused, multiplexed, wrote, answered atomic.Bool
}

type traceKey struct{}

var errNoAnswer = errors.New("the connection was closed without an answer")

// once is the Proxy of a transport, which net/http asks before each try. It refuses a second try of what was sent: net/http would
// repeat a GET, or a request with an Idempotency-Key, on each idle connection in turn.
func once(req *http.Request) (*url.URL, error) {
	if t, ok := req.Context().Value(traceKey{}).(*trace); ok && t.wrote.Load() {
		return nil, errNoAnswer
	}
	return http.ProxyFromEnvironment(req)
}

// Do makes a request. With an error, connected says whether the endpoint may have got it.
//
// Servers close idle connections. So a request that gets no answer on a used connection of HTTP/1 is made once more, on a new one.
// A record that has failed gets a new one at once, since the used ones may be dead.
func (c *Client) Do(ctx context.Context, q *Request) (resp *http.Response, connected bool, err error) {
	transport, t := c.kept, new(trace)
	if q.again {
		transport = c.fresh
	}
	resp, err = transport.RoundTrip(c.request(ctx, q, t))
	if err != nil && t.reused.Load() && !t.multiplexed.Load() && !t.answered.Load() && stream.Pace(ctx, 1) == nil && ctx.Err() == nil {
		t = new(trace)
		resp, err = c.fresh.RoundTrip(c.request(ctx, q, t))
	}
	if err == nil {
		resp.Body = &counting{resp.Body, &q.Moved}
		return resp, true, nil
	}
	if cert, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return nil, false, &stream.ConfigError{Err: health.MarkLocal(cert)}
	}
	switch {
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case errors.Is(err, io.EOF):
		err = errNoAnswer
	case t.connected.Load():
		err = c.table.Secrets.RedactError(err)
	default:
		err = dialerror.Explain(err)
	}
	return nil, t.connected.Load(), err
}

func (c *Client) request(ctx context.Context, q *Request, t *trace) *http.Request {
	ctx = httptrace.WithClientTrace(context.WithValue(ctx, traceKey{}, t), &httptrace.ClientTrace{
		GetConn: func(string) { t.connected.Store(t.wrote.Load()) }, // net/http tries again what it could not send
		GotConn: func(got httptrace.GotConnInfo) {
			secure, ok := got.Conn.(*tls.Conn)
			t.multiplexed.Store(ok && secure.ConnectionState().NegotiatedProtocol == "h2")
			t.connected.Store(true)
			t.reused.Store(got.Reused)
		},
		WroteHeaders:         func() { t.wrote.Store(true) },
		GotFirstResponseByte: func() { t.answered.Store(true) },
	})
	req := (&http.Request{Method: c.cfg.Method, URL: q.url, Host: q.url.Host, Header: make(http.Header), Body: http.NoBody}).WithContext(ctx)
	if c.hasBody() {
		req.Header.Set("Content-Type", q.ContentType)
	}
	if c.hasBody() && len(q.body) > 0 {
		req.GetBody = func() (io.ReadCloser, error) { return q.reader(), nil }
		req.Body, _ = req.GetBody()
		req.ContentLength = int64(len(q.body))
	}
	if u := q.url.User; u != nil {
		password, _ := u.Password()
		req.SetBasicAuth(u.Username(), password)
	}
	req.Header.Set("User-Agent", "weir")
	post.SetHeaders(req.Header, q.Record.Header)
	for _, header := range [...]map[string]string{c.cfg.Header, q.Header} {
		for name, value := range header {
			req.Header.Set(name, value)
		}
	}
	req.Host = cmp.Or(req.Header.Get("Host"), req.Host) // net/http ignores the header
	return req
}

// hasBody reports whether the record is the body of its request.
func (c *Client) hasBody() bool {
	m := c.cfg.Method
	return m != http.MethodGet && m != http.MethodHead && (m != http.MethodDelete || !c.url.HasFields())
}

// ClassifyResponse reads the beginning of an answer, and says what it means.
func (c *Client) ClassifyResponse(resp *http.Response) error {
	if resp.StatusCode/100 == 2 {
		return nil
	}
	start, _ := io.ReadAll(io.LimitReader(resp.Body, answerRead)) // the status counts
	return c.table.Classify(resp, start)
}

// counting counts the bytes that are read.
type counting struct {
	io.ReadCloser
	n *atomic.Int64
}

func (c *counting) Read(p []byte) (int, error) {
	n, err := c.ReadCloser.Read(p)
	c.n.Add(int64(n))
	return n, err
}
