// Package http is the HTTP connector. Its tap is a server that makes a record of each POST, and its sink sends records
// to a URL. The server's goroutines end when the tap's reader is closed.
package http

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/gzip"
	"golang.org/x/net/netutil"

	"weir/internal/base/serverauth"
	"weir/internal/connector/text"
	"weir/internal/record/document"
	"weir/stream"
)

// These limits protect the tap from its clients.
const (
	// maxActiveRequests limits the requests that are being read or are waiting for their acks. It equals the number of
	// unacked records that a link can hold. A low limit on file descriptors lowers it (see connectionBudget).
	maxActiveRequests = 4096
	// maxConnections is twice maxActiveRequests, so that a client beyond that limit can still connect and be told to retry.
	maxConnections = 2 * maxActiveRequests
	// maxBufferedBodyBytes limits the memory of all bodies that are being read concurrently. A single body may exceed
	// it.
	maxBufferedBodyBytes = 32 << 20
	// handoffTimeout is how long a request waits for the pipeline to take its record (tapReader.Next) before the client is
	// told to retry. Some senders never retry, so a burst waits, but for less than their usual timeout of 10 s.
	handoffTimeout = 8 * time.Second
	// headerTimeout and bodyTimeout limit how long a client may take to send the header and the body. bodyTimeout also
	// limits how long it may take to read the response.
	headerTimeout = 5 * time.Second
	bodyTimeout   = 30 * time.Second
	idleTimeout   = 60 * time.Second
	// maxHeaderBytes limits the size of a request's header.
	maxHeaderBytes = 16 << 10
)

// Listen configures where an HTTP tap listens, and how it authenticates clients.
type Listen struct {
	Listen string // the address, as host:port; the host defaults to 127.0.0.1
	Path   string // the URL path to which clients post; "" means /

	Token     string // the bearer token that each request must have; "" for none
	Cert, Key string // paths of PEM files; "" for no TLS
}

// NewTap returns a tap that makes a record of the body of each POST, without a final newline. It decompresses gzip
// bodies. The response is sent only once the record is acked:
//
//	200 the record is acked: all of its results are durable at their sinks, or are dead letters
//	429 the record was not accepted within 8 s, or too many are waiting: retry after Retry-After seconds
//	503 the node is stopping: if the record was accepted, it may or may not be acked
//	400 401 403 404 405 408 413 415 421 431 the request is invalid: no record was made
//
// A GET or HEAD without a body or a query is a health check: it gets a 200, and makes no record.
//
// If the client disconnects, its record is still processed. If it repeats a request that got no 200, that makes another
// record. A request cannot be read again, so the tap cannot resume from a position.
func NewTap(listenCfg Listen, cfg text.Config) (stream.Tap, error) {
	return newTap(listenCfg, nil, cfg)
}

// newTap is like NewTap, and also copies the named request headers into each record.
func newTap(listenCfg Listen, headers []string, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap http: %w", err)
	}
	host, port, err := net.SplitHostPort(listenCfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("tap http: listen %q: write it as 127.0.0.1:8080 or :8080", listenCfg.Listen)
	}
	host, listenCfg.Path = cmp.Or(host, "127.0.0.1"), cmp.Or(listenCfg.Path, "/")
	if !strings.HasPrefix(listenCfg.Path, "/") || strings.ContainsAny(listenCfg.Path, "?# ") {
		return nil, fmt.Errorf("tap http: path %q: write it as /in", listenCfg.Path)
	}
	cert, err := serverauth.LoadCertificate(listenCfg.Cert, listenCfg.Key)
	if err != nil {
		return nil, &stream.ConfigError{Err: fmt.Errorf("tap http: cert %s with key %s: %w", listenCfg.Cert, listenCfg.Key, err)}
	}
	return &httpTap{cfg: cfg, listen: net.JoinHostPort(host, port), path: listenCfg.Path, token: listenCfg.Token, cert: cert, headers: headers,
		rejections: &rejectionCounter{log: text.Logger(cfg), byStatus: make(map[int]uint64)}}, nil
}

// httpTap is the stream.Tap of the HTTP connector. It has one partition, whose name is the URL that it listens on.
// The path may be a secret, so it appears neither there, nor in the log or a response.
type httpTap struct {
	// PartitionScope supplies the methods Shared and Replayable. Its zero value says that the input is local to this node and
	// cannot be read again.
	text.PartitionScope
	cfg    text.Config // the settings that all taps of text have, such as the maximum record size and the logger
	listen string
	path   string
	token  string
	cert   serverauth.Certificate

	headers    []string // the names of the request headers to copy into records
	rejections *rejectionCounter
}

func (t *httpTap) Partitions(context.Context) ([]string, error) {
	return []string{"http://" + t.listen + "/"}, nil
}

// Open starts listening.
func (t *httpTap) Open(ctx context.Context, partition string, pos stream.Position) (stream.Reader, error) {
	if len(pos) > 0 {
		return nil, fmt.Errorf("open tap %s: requests cannot be read again from a checkpoint", partition)
	}
	ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", t.listen)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, &portInUseError{fmt.Errorf("tap http: %s is in use: stop the process that listens there, or choose another port", t.listen)}
	case err != nil:
		return nil, &stream.ConfigError{Err: fmt.Errorf("tap http: %w", err)}
	}
	scheme := "http://"
	if t.cert.PrivateKey != nil {
		scheme = "https://"
	}
	text.Logger(t.cfg).Info("accepting requests", "url", scheme+ln.Addr().String())
	return t.serve(ln), nil
}

// portInUseError reports that another process is listening on the port. Its exit code is 75 (EX_TEMPFAIL).
type portInUseError struct{ error }

func (e *portInUseError) ExitCode() int { return 75 }

// serve handles the requests on ln until the returned reader is closed.
func (t *httpTap) serve(ln net.Listener) *tapReader {
	r := &tapReader{
		path: t.path, token: t.token, allowedHosts: t.allowedHosts(ln), rejections: t.rejections,
		// cfg.Origin is set if records should say where they came from.
		maxRecordBytes: text.MaxRecordBytes(t.cfg), addsOriginHeaders: t.cfg.Origin != nil, headerNames: t.headers,
		handoff: make(chan *tapRequest), stopped: make(chan struct{}), awaitingAck: make(map[uint64]*tapRequest),
	}
	r.server = &http.Server{
		Handler: r, ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeaderBytes,
		ErrorLog: slog.NewLogLogger(text.Logger(t.cfg).Handler(), slog.LevelDebug),
	}
	ln = processConnections().limit(netutil.LimitListener(ln, maxConnections))
	r.serving.Go(func() { _ = r.server.Serve(t.cert.WrapListener(ln)) }) // Close ends it.
	return r
}

// allowedHosts returns the names, other than IP addresses, that are accepted in the Host header, or nil if any name is.
//
// This protects a loopback listener from DNS rebinding, in which a web page points its own name at this machine and
// sends that name as Host. A listener on another address has names that only its users know, so it cannot be checked. A
// token or a certificate already keeps such a page out.
func (t *httpTap) allowedHosts(ln net.Listener) []string {
	addr, ok := ln.Addr().(*net.TCPAddr)
	if !ok || !addr.IP.IsLoopback() || t.token != "" || t.cert.PrivateKey != nil {
		return nil
	}
	name, _, _ := net.SplitHostPort(t.listen) // newTap has validated the address.
	return []string{"localhost", strings.ToLower(name)}
}

// A tapReader is both the stream.Reader of an HTTP tap and the handler of its server. Each request goes through these
// steps:
//
//  1. ServeHTTP checks the request and reads its entire body.
//  2. The handler passes the request to Next over an unbuffered channel. Handlers wait in the order of their
//     arrival. If Next is not ready in time, the client gets a 429.
//  3. Next returns the record, with the request's number as its position.
//  4. When the record is acked, Done wakes the handler, which responds with 200.
type tapReader struct {
	path              string
	token             string   // "" if none is required
	allowedHosts      []string // see httpTap.allowedHosts
	headerNames       []string // the request headers to copy into records
	maxRecordBytes    int
	addsOriginHeaders bool // Records get headers with the client's address and the path.
	rejections        *rejectionCounter
	crossOrigin       http.CrossOriginProtection // keeps web pages from posting through a user's browser
	server            *http.Server
	serving           sync.WaitGroup
	handoff           chan *tapRequest // unbuffered; passes each request from its handler to Next
	stopped           chan struct{}    // closed by Close
	positionBuf       [8]byte          // backs the position that Next returned last

	mu             sync.Mutex // protects all fields below
	draining       bool       // No further requests are accepted.
	nextNumber     uint64
	awaitingAck    map[uint64]*tapRequest // by request number
	activeRequests int                    // admitted and not yet answered
	bufferedBytes  int                    // memory reserved for the bodies that are being read
}

// A tapRequest is a request whose handler is waiting for the ack of its record.
type tapRequest struct {
	number uint64
	body   []byte
	header map[string]string
	acked  chan struct{} // closed by Done
}

// Next receives the next request from its handler. If ctx ends first, the reader starts draining and rejects all
// further requests.
func (r *tapReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	defer stream.Starved(ctx)() // Starved counts the time until Next returns as idle, in the tap's metrics.
	select {
	case request := <-r.handoff:
		out := stream.Out{Body: request.body, Header: request.header}
		request.body = nil
		return out, binary.LittleEndian.AppendUint64(r.positionBuf[:0], request.number), nil
	case <-ctx.Done():
		r.mu.Lock()
		r.draining = true
		r.mu.Unlock()
		return stream.Out{}, nil, context.Cause(ctx)
	}
}

// Done wakes the handler of the acked request, which then responds.
func (r *tapReader) Done(pos stream.Position, _ error) {
	if len(pos) != len(r.positionBuf) {
		return
	}
	if request := r.removeRequest(binary.LittleEndian.Uint64(pos)); request != nil {
		close(request.acked)
	}
}

// removeRequest removes a request from awaitingAck and returns it, or nil if it was not there.
func (r *tapReader) removeRequest(number uint64) *tapRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	request := r.awaitingAck[number]
	delete(r.awaitingAck, number)
	return request
}

// Close stops listening, and responds with 503 to the requests that are still waiting.
func (r *tapReader) Close() error {
	close(r.stopped)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) // time to send the responses
	defer cancel()
	if r.server.Shutdown(ctx) != nil {
		_ = r.server.Close() // Drop the clients that do not read their responses.
	}
	r.serving.Wait()
	return nil
}

// ServeHTTP handles one request.
func (r *tapReader) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	// Set the deadline first, because the server also reads the body of a rejected request.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
	status, message := r.admit(req)
	if status == 0 {
		status, message = r.handle(req)
		r.mu.Lock()
		r.activeRequests--
		r.mu.Unlock()
	}
	if status == http.StatusTooManyRequests { // A client that is still sending would see a broken connection, and not the status.
		_, _ = io.CopyN(io.Discard, req.Body, int64(r.maxRecordBytes)+1)
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(bodyTimeout))
	if !processConnections().allowsKeepAlive() {
		w.Header().Set("Connection", "close")
	}
	if status == http.StatusOK {
		if req.Method == http.MethodGet {
			r.rejections.addGet()
		}
		return // net/http sends 200 by default.
	}
	if message != unknownOutcomeMessage {
		r.rejections.add(status, message)
	}
	switch status {
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	case http.StatusUnauthorized:
		w.Header().Set("Www-Authenticate", serverauth.BearerChallenge)
		w.Header().Set("Connection", "close") // An unauthenticated client must not occupy a connection.
	case http.StatusMethodNotAllowed:
		w.Header().Set("Allow", "GET, HEAD, POST")
	}
	http.Error(w, message, status)
}

// admit runs the checks that do not need the body. It returns the status with which to respond, or 0 after
// counting it in activeRequests.
func (r *tapReader) admit(req *http.Request) (status int, message string) {
	if err := r.crossOrigin.Check(req); err != nil {
		return http.StatusForbidden, err.Error()
	}
	if r.token != "" && !serverauth.HasToken(req, r.token) {
		return http.StatusUnauthorized, "the token is missing or wrong: send it as Authorization: Bearer TOKEN"
	}
	// A sender that puts its event into a query or the body of a GET must not believe that the event was stored.
	isHealthCheck := (req.Method == http.MethodGet || req.Method == http.MethodHead) && req.ContentLength == 0 && req.URL.RawQuery == ""
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.isHostAllowed(req.Host):
		return http.StatusMisdirectedRequest, fmt.Sprintf("host %.100q is not this machine: use 127.0.0.1 or localhost; "+
			"behind a proxy or tunnel, make it send the header Host: localhost", req.Host)
	case req.URL.Path != r.path:
		return http.StatusNotFound, "no tap listens at this path"
	case req.Method != http.MethodPost && !isHealthCheck:
		return http.StatusMethodNotAllowed, "records must be sent with POST"
	case !slices.Contains([]string{"", "identity", "gzip", "x-gzip"}, contentEncoding(req)):
		return http.StatusUnsupportedMediaType, fmt.Sprintf("the body is encoded as %.100s: send it as it is, or as gzip", contentEncoding(req))
	case req.ContentLength > int64(r.maxRecordBytes)+1 && !strings.HasSuffix(contentEncoding(req), "gzip"):
		return http.StatusRequestEntityTooLarge, r.tooLargeMessage()
	case r.draining:
		return http.StatusServiceUnavailable, "this node is shutting down"
	case isHealthCheck:
		return http.StatusOK, ""
	case r.activeRequests >= processConnections().maxRequests():
		return http.StatusTooManyRequests, "too many requests wait for their acks"
	}
	r.activeRequests++
	return 0, ""
}

// isHostAllowed reports whether a Host header is one of allowedHosts or an IP address, which DNS rebinding cannot
// produce.
func (r *tapReader) isHostAllowed(hostport string) bool {
	u := url.URL{Host: hostport}
	host := strings.ToLower(u.Hostname())
	return r.allowedHosts == nil || host == "" || net.ParseIP(host) != nil || slices.Contains(r.allowedHosts, host)
}

func (r *tapReader) tooLargeMessage() string {
	return fmt.Sprintf("the body is larger than %d bytes: raise record-max", r.maxRecordBytes)
}

// contentEncoding returns the Content-Encoding of the request in lower case.
func contentEncoding(req *http.Request) string {
	return strings.ToLower(strings.Join(req.Header.Values("Content-Encoding"), ", "))
}

// A lazyGzipReader decompresses gzip data. It reads the gzip header in the first Read, so that header errors are
// handled like other errors in the body.
type lazyGzipReader struct {
	compressed   io.Reader
	decompressed *gzip.Reader // nil until the first Read
}

func (g *lazyGzipReader) Read(p []byte) (n int, err error) {
	if g.decompressed == nil {
		g.decompressed, err = gzip.NewReader(g.compressed)
		if err != nil {
			return 0, err
		}
	}
	return g.decompressed.Read(p)
}

// handle reads the body, hands the request to Next, and waits for the ack of its record.
func (r *tapReader) handle(req *http.Request) (status int, message string) {
	header, fits := forwardedHeaders(req, r.headerNames)
	if !fits {
		return http.StatusRequestHeaderFieldsTooLarge, fmt.Sprintf("the headers that the tap passes on have more than %d bytes", maxForwardedHeaderBytes)
	}
	request := &tapRequest{header: header, acked: make(chan struct{})}
	if r.addsOriginHeaders {
		client, _, _ := net.SplitHostPort(req.RemoteAddr)
		request.header = map[string]string{text.HeaderHost: client, text.HeaderPath: req.URL.Path}
		maps.Copy(request.header, header)
	}
	var body io.Reader = req.Body
	if strings.HasSuffix(contentEncoding(req), "gzip") {
		body = &lazyGzipReader{compressed: body}
	}
	size, status, message := r.readBody(body, &request.body)
	if status == 0 {
		request.header = document.Mark(request.body, request.header, req.Header.Get("Content-Type"))
		status, message = r.sendToNext(request)
	}
	r.mu.Lock()
	r.bufferedBytes -= size
	r.mu.Unlock()
	if status != 0 {
		return status, message
	}
	select {
	case <-request.acked:
		return http.StatusOK, ""
	case <-req.Context().Done(): // The client has left, but its record is still processed.
	case <-r.stopped:
	}
	r.removeRequest(request.number)
	return http.StatusServiceUnavailable, unknownOutcomeMessage
}

// unknownOutcomeMessage is the only failure that is no rejection, because the pipeline has taken the record.
const unknownOutcomeMessage = "this node is shutting down after accepting the record: it may or may not be acked"

// readBody reads a body into dst, and reserves its buffer from the memory that all bodies share. The caller must
// release size bytes, even after a failure. status is 0 on success.
func (r *tapReader) readBody(body io.Reader, dst *[]byte) (size, status int, message string) {
	buf := make([]byte, 0, text.MinBlockBytes)
	for {
		if !r.reserveMemory(cap(buf) - size) {
			return size, http.StatusTooManyRequests, "too many bodies are being read"
		}
		size = cap(buf)
		for len(buf) < cap(buf) {
			n, err := body.Read(buf[len(buf):cap(buf)])
			buf = buf[:len(buf)+n]
			var timeout net.Error
			switch {
			case len(buf) > r.maxRecordBytes+1 || len(buf) == r.maxRecordBytes+1 && !bytes.HasSuffix(buf, []byte("\n")):
				return size, http.StatusRequestEntityTooLarge, r.tooLargeMessage()
			case err == io.EOF && len(buf) == 0:
				return size, http.StatusBadRequest, "the body is empty: to send an empty line, send a newline"
			case err == io.EOF:
				*dst = bytes.TrimSuffix(buf, []byte("\n"))
				return size, 0, ""
			case errors.As(err, &timeout) && timeout.Timeout():
				return size, http.StatusRequestTimeout, "the body did not arrive in time"
			case errors.Is(err, gzip.ErrHeader), errors.Is(err, gzip.ErrChecksum), errors.As(err, new(flate.CorruptInputError)):
				return size, http.StatusBadRequest, "the body is not valid gzip data"
			case err != nil:
				return size, http.StatusBadRequest, "the body is truncated"
			}
		}
		buf = append(make([]byte, 0, min(4*cap(buf), r.maxRecordBytes+2)), buf...)
	}
}

// reserveMemory reserves n bytes of the memory that all bodies share, and reports whether they were available. A body
// always succeeds if it is the only one.
func (r *tapReader) reserveMemory(n int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bufferedBytes > 0 && r.bufferedBytes+n > max(maxBufferedBodyBytes, r.maxRecordBytes+2) {
		return false
	}
	r.bufferedBytes += n
	return true
}

// sendToNext passes the request to Next. It returns status 0 if Next received it.
func (r *tapReader) sendToNext(request *tapRequest) (status int, message string) {
	r.mu.Lock()
	request.number = r.nextNumber
	r.nextNumber++
	r.awaitingAck[request.number] = request // Register the request before its ack can arrive.
	draining := r.draining
	r.mu.Unlock()
	if !draining {
		select {
		case r.handoff <- request:
			return 0, ""
		case <-time.After(handoffTimeout):
			status, message = http.StatusTooManyRequests, "the pipeline is not accepting records right now"
		case <-r.stopped:
			draining = true
		}
	}
	if draining {
		status, message = http.StatusServiceUnavailable, "this node is shutting down"
	}
	r.removeRequest(request.number)
	return status, message
}

// Awaited tells the node that a client is waiting for the ack of each record of this tap. A sink that buffers records then
// flushes them immediately.
func (*httpTap) Awaited() bool { return true }
