// Package http is the connector for HTTP. Its tap is a server that makes a record of each POST, and its sink sends records to a URL.
// The goroutines of the server end when the tap's reader is closed.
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
	"weir/stream"
)

// These limits protect the tap from its clients.
const (
	// requestsMax is the most requests that wait for their acks: as many as a link keeps records.
	requestsMax = 4096
	// connsMax is the most connections: room for as many that are told to come back.
	connsMax = 2 * requestsMax
	// bodiesMax is the most bytes of bodies that are read at once, beside one of any size.
	bodiesMax = 32 << 20
	// takeWait is how long a request waits for the tap to take it, before it is told to come back:
	// longer than a hand-over, and an answer within 100 ms.
	takeWait = 50 * time.Millisecond
	// headerWait and bodyWait are what a client has to send either, and to read its answer.
	headerWait = 5 * time.Second
	bodyWait   = 30 * time.Second
	idleWait   = 60 * time.Second
	// headerBytesMax is the most a request's header may hold.
	headerBytesMax = 16 << 10
)

// Listen says where requests come from.
type Listen struct {
	Listen string // host:port; without a host it is 127.0.0.1
	Path   string // "" = /

	Token     string // that each request must bear; "" = none
	Cert, Key string // paths of PEM files; "" = no TLS
}

// NewTap returns a tap that makes a record of the body of each POST, less a final newline. It unpacks gzip. It answers
//
//	200  the record is acked: all that came of it is durable at its sinks, or a dead letter
//	429  nobody took it within 50 ms, or too many wait: try again after Retry-After seconds
//	503  the node stops: if the request was taken, its record may or may not be acked
//	400 401 403 404 405 408 413 415 421 431  the request is wrong: nothing was taken
//
// If the client goes away, its record still goes on. If it asks again without a 200, that is another record. A request
// cannot be read again, so positions mean nothing here.
func NewTap(in Listen, cfg text.Config) (stream.Tap, error) { return newTap(in, nil, cfg) }

// newTap is NewTap for a tap that passes on some request headers.
func newTap(in Listen, headers []string, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap http: %w", err)
	}
	host, port, err := net.SplitHostPort(in.Listen)
	if err != nil {
		return nil, fmt.Errorf("tap http: listen %q: write it as 127.0.0.1:8080 or :8080", in.Listen)
	}
	host, in.Path = cmp.Or(host, "127.0.0.1"), cmp.Or(in.Path, "/")
	if !strings.HasPrefix(in.Path, "/") || strings.ContainsAny(in.Path, "?# ") {
		return nil, fmt.Errorf("tap http: path %q: write it as /in", in.Path)
	}
	cert, err := serverauth.LoadCertificate(in.Cert, in.Key)
	if err != nil {
		return nil, &stream.ConfigError{Err: fmt.Errorf("tap http: cert %s with key %s: %w", in.Cert, in.Key, err)}
	}
	return &httpTap{cfg: cfg, listen: net.JoinHostPort(host, port), path: in.Path, token: in.Token, cert: cert, headers: headers}, nil
}

type httpTap struct {
	text.PartitionScope
	cfg    text.Config
	listen string
	path   string
	token  string
	cert   serverauth.Certificate

	headers []string
}

func (t *httpTap) Partitions(context.Context) ([]string, error) {
	return []string{"http://" + t.listen + t.path}, nil
}

// Open listens.
func (t *httpTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	if len(at) > 0 {
		return nil, fmt.Errorf("open tap %s: requests cannot be read again from a mark", partition)
	}
	ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", t.listen)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, &busyError{fmt.Errorf("tap http: %s is in use: stop who listens there, or choose another port", t.listen)}
	case err != nil:
		return nil, &stream.ConfigError{Err: fmt.Errorf("tap http: %w", err)}
	}
	scheme := "http://"
	if t.cert.PrivateKey != nil {
		scheme = "https://"
	}
	text.Logger(t.cfg).Info("requests are taken", "url", scheme+ln.Addr().String()+t.path)
	return t.serve(ln), nil
}

// busyError says that another process has the port (exit 75).
type busyError struct{ error }

func (e *busyError) ExitCode() int { return 75 }

// serve takes requests of the listener until the reader is closed.
func (t *httpTap) serve(ln net.Listener) *tapReader {
	r := &tapReader{
		path: t.path, token: t.token, hosts: t.hosts(ln), recordMax: text.MaxRecordBytes(t.cfg), origin: t.cfg.Origin != nil, headers: t.headers,
		taken: make(chan *tapRequest), stopped: make(chan struct{}), waiting: make(map[uint64]*tapRequest),
	}
	r.server = &http.Server{
		Handler:           http.NewCrossOriginProtection().Handler(r), // a page in somebody's browser is no client
		ReadHeaderTimeout: headerWait, IdleTimeout: idleWait, MaxHeaderBytes: headerBytesMax,
		ErrorLog: slog.NewLogLogger(text.Logger(t.cfg).Handler(), slog.LevelDebug),
	}
	r.serving.Go(func() { _ = r.server.Serve(t.cert.WrapListener(netutil.LimitListener(ln, connsMax))) }) // ended by Close
	return r
}

// hosts are the names by which a listener on loopback may be asked, beside addresses; nil: any. A page in a browser of this
// machine may have had its own name point here (DNS rebinding), and sends that name. What listens elsewhere has names
// that only its users know. A token or a certificate keeps such a page out by itself.
func (t *httpTap) hosts(ln net.Listener) []string {
	at, ok := ln.Addr().(*net.TCPAddr)
	if !ok || !at.IP.IsLoopback() || t.token != "" || t.cert.PrivateKey != nil {
		return nil
	}
	name, _, _ := net.SplitHostPort(t.listen) // NewTap has checked it
	return []string{"localhost", strings.ToLower(name)}
}

// tapReader is the reader of an HTTP tap.
type tapReader struct {
	path      string
	token     string   // "" = none is needed
	hosts     []string // see httpTap.hosts
	headers   []string // Records get these of their requests.
	recordMax int
	origin    bool // records have headers that say where they come from
	server    *http.Server
	serving   sync.WaitGroup
	taken     chan *tapRequest
	stopped   chan struct{} // closed by Close
	mark      [8]byte       // of the last request

	mu      sync.Mutex
	drains  bool                   // nothing more is taken
	next    uint64                 // number of the next request
	waiting map[uint64]*tapRequest // by number
	asking  int                    // requests at work
	bytes   int                    // of bodies that are being read
}

// tapRequest is a request that waits for the ack of its record.
type tapRequest struct {
	number uint64
	body   []byte
	header map[string]string
	acked  chan struct{} // closed by Done
}

// Next takes the next request over from its handler.
func (r *tapReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	defer stream.Starved(ctx)()
	select {
	case q := <-r.taken:
		out := stream.Out{Body: q.body, Header: q.header}
		q.body = nil
		return out, binary.LittleEndian.AppendUint64(r.mark[:0], q.number), nil
	case <-ctx.Done():
		r.mu.Lock()
		r.drains = true
		r.mu.Unlock()
		return stream.Out{}, nil, context.Cause(ctx)
	}
}

// Done answers a request.
func (r *tapReader) Done(m stream.Position, _ error) {
	if len(m) != len(r.mark) {
		return
	}
	if q := r.forget(binary.LittleEndian.Uint64(m)); q != nil {
		close(q.acked)
	}
}

// forget takes a request out of those that wait, and returns it; nil: it was not there.
func (r *tapReader) forget(number uint64) *tapRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.waiting[number]
	delete(r.waiting, number)
	return q
}

// Close stops listening and answers what waits.
func (r *tapReader) Close() error {
	close(r.stopped)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) // for the answers to leave
	defer cancel()
	if r.server.Shutdown(ctx) != nil {
		_ = r.server.Close() // drop the clients that do not read theirs
	}
	r.serving.Wait()
	return nil
}

// ServeHTTP handles one request.
func (r *tapReader) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyWait)) // The server also reads the body of a refused request.
	status, text := r.admit(req)
	if status == 0 {
		status, text = r.handle(req)
		r.mu.Lock()
		r.asking--
		r.mu.Unlock()
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(bodyWait))
	switch status {
	case http.StatusOK:
		return // which is the answer
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	case http.StatusUnauthorized:
		w.Header().Set("Www-Authenticate", serverauth.BearerChallenge)
		w.Header().Set("Connection", "close") // A stranger keeps no connection.
	case http.StatusMethodNotAllowed:
		w.Header().Set("Allow", http.MethodPost)
	}
	http.Error(w, text, status)
}

// admit refuses requests whose body need not be read; status 0 accepts, and counts the request.
func (r *tapReader) admit(req *http.Request) (status int, text string) {
	if r.token != "" && !serverauth.HasToken(req, r.token) {
		return http.StatusUnauthorized, "the token is missing or wrong: send it as Authorization: Bearer TOKEN"
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.hostKnown(req.Host):
		return http.StatusMisdirectedRequest, fmt.Sprintf("host %q is not this machine: ask for 127.0.0.1 or localhost, or have "+
			"the tap listen on an address that has that name", req.Host)
	case req.URL.Path != r.path:
		return http.StatusNotFound, "records are posted to " + r.path
	case req.Method != http.MethodPost:
		return http.StatusMethodNotAllowed, "records are posted"
	case !slices.Contains([]string{"", "identity", "gzip", "x-gzip"}, encoding(req)):
		return http.StatusUnsupportedMediaType, "the body is encoded as " + encoding(req) + ": send it as it is, or as gzip"
	case req.ContentLength > int64(r.recordMax)+1 && !strings.HasSuffix(encoding(req), "gzip"):
		return http.StatusRequestEntityTooLarge, r.tooLarge()
	case r.drains:
		return http.StatusServiceUnavailable, "this node stops"
	case r.asking >= requestsMax:
		return http.StatusTooManyRequests, "too many requests wait for their acks"
	}
	r.asking++
	return 0, ""
}

// hostKnown reports whether a Host header is an address, which no stranger's DNS gives away, or one of hosts.
func (r *tapReader) hostKnown(hostport string) bool {
	u := url.URL{Host: hostport}
	host := strings.ToLower(u.Hostname())
	return r.hosts == nil || host == "" || net.ParseIP(host) != nil || slices.Contains(r.hosts, host)
}

func (r *tapReader) tooLarge() string {
	return fmt.Sprintf("the body is larger than %d bytes: raise record-max", r.recordMax)
}

// encoding is how the client packed the body.
func encoding(req *http.Request) string {
	return strings.ToLower(strings.Join(req.Header.Values("Content-Encoding"), ", "))
}

// gzipped unpacks what it reads.
type gzipped struct {
	packed io.Reader
	text   *gzip.Reader // nil until the first Read
}

func (g *gzipped) Read(p []byte) (n int, err error) {
	if g.text == nil {
		g.text, err = gzip.NewReader(g.packed)
		if err != nil {
			return 0, err
		}
	}
	return g.text.Read(p)
}

// handle reads the body, hands it over and waits for its ack.
func (r *tapReader) handle(req *http.Request) (status int, why string) {
	header, fits := passed(req, r.headers)
	if !fits {
		return http.StatusRequestHeaderFieldsTooLarge, fmt.Sprintf("the headers that the tap passes on have more than %d bytes", passedBytesMax)
	}
	q := &tapRequest{header: header, acked: make(chan struct{})}
	if r.origin {
		client, _, _ := net.SplitHostPort(req.RemoteAddr)
		q.header = map[string]string{text.HeaderHost: client, text.HeaderPath: req.URL.Path}
		maps.Copy(q.header, header)
	}
	var body io.Reader = req.Body
	if strings.HasSuffix(encoding(req), "gzip") {
		body = &gzipped{packed: body}
	}
	size, status, why := r.read(body, &q.body)
	if status == 0 {
		status, why = r.hand(q)
	}
	r.mu.Lock()
	r.bytes -= size
	r.mu.Unlock()
	if status != 0 {
		return status, why
	}
	select {
	case <-q.acked:
		return http.StatusOK, ""
	case <-req.Context().Done(): // its record goes on
	case <-r.stopped:
	}
	r.forget(q.number)
	return http.StatusServiceUnavailable, "this node stops, and the record was taken: it may or may not be acked"
}

// read reads a body into to, within the memory that all bodies share. The caller must release size bytes of that.
func (r *tapReader) read(body io.Reader, to *[]byte) (size, status int, why string) {
	buf := make([]byte, 0, text.MinBlockBytes)
	for {
		if !r.reserve(cap(buf) - size) {
			return size, http.StatusTooManyRequests, "too many bodies are being read"
		}
		size = cap(buf)
		for len(buf) < cap(buf) {
			n, err := body.Read(buf[len(buf):cap(buf)])
			buf = buf[:len(buf)+n]
			var timeout net.Error
			switch {
			case len(buf) > r.recordMax+1 || len(buf) == r.recordMax+1 && !bytes.HasSuffix(buf, []byte("\n")):
				return size, http.StatusRequestEntityTooLarge, r.tooLarge()
			case err == io.EOF && len(buf) == 0:
				return size, http.StatusBadRequest, "the body is empty: an empty line is a newline"
			case err == io.EOF:
				*to = bytes.TrimSuffix(buf, []byte("\n"))
				return size, 0, ""
			case errors.As(err, &timeout) && timeout.Timeout():
				return size, http.StatusRequestTimeout, "the body did not come in time"
			case errors.Is(err, gzip.ErrHeader), errors.Is(err, gzip.ErrChecksum), errors.As(err, new(flate.CorruptInputError)):
				return size, http.StatusBadRequest, "the body is no gzip data, or damaged"
			case err != nil:
				return size, http.StatusBadRequest, "the body was cut short"
			}
		}
		buf = append(make([]byte, 0, min(4*cap(buf), r.recordMax+2)), buf...)
	}
}

// reserve takes n bytes of the memory that all bodies share. A single body always gets them.
func (r *tapReader) reserve(n int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bytes > 0 && r.bytes+n > max(bodiesMax, r.recordMax+2) {
		return false
	}
	r.bytes += n
	return true
}

// hand gives the request to Next. Status 0 says that Next took it.
func (r *tapReader) hand(q *tapRequest) (status int, text string) {
	r.mu.Lock()
	q.number = r.next
	r.next++
	r.waiting[q.number] = q // before its ack can come
	drains := r.drains
	r.mu.Unlock()
	if !drains {
		select {
		case r.taken <- q:
			return 0, ""
		case <-time.After(takeWait):
			status, text = http.StatusTooManyRequests, "no record is taken now"
		case <-r.stopped:
			drains = true
		}
	}
	if drains {
		status, text = http.StatusServiceUnavailable, "this node stops"
	}
	r.forget(q.number)
	return status, text
}

// Awaited says that a client waits for the ack of each record, so a sink that buffers stores it at once.
func (*httpTap) Awaited() bool { return true }
