package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"weir/internal/base/dialerror"
	"weir/topology"
)

const (
	// maxResponseBytes limits a response, or one line of a streamed response. The largest is a dead letter whose body
	// has the maximum record size, in base64. For comparison, the status of 500 nodes with 10,000 edges takes 3 MiB.
	maxResponseBytes = topology.RecordBytesCeiling/3*4 + 1<<20
	// statusTimeout bounds Get. The node itself waits up to a second for its peers.
	statusTimeout = 5 * time.Second
	// requestTimeout bounds all other requests. It must exceed the 10 s for which the weir CLI may ask a node to delay its
	// response until a job has ended.
	requestTimeout = 16 * time.Second
)

// ErrAddress is returned for a node address that cannot be parsed.
var ErrAddress = errors.New("an address is unix:PATH, HOST:PORT, http://HOST:PORT or https://HOST:PORT")

// UnreachableError reports that no node responds at an address, or that the connection to it broke.
type UnreachableError struct {
	Addr string
	Err  error
}

func (e *UnreachableError) Error() string {
	if op, ok := errors.AsType[*net.OpError](e.Err); ok && op.Op == "dial" {
		return fmt.Sprintf("no node responds at %s (%s): check the address, and that the node is running", e.Addr, dialerror.Cause(op.Err))
	}
	return fmt.Sprintf("no node responds at %s: %s", e.Addr, dialerror.Cause(e.Err))
}

func (e *UnreachableError) Unwrap() error { return e.Err }

// pathEscaper adapts the output of url.QueryEscape for use in a path. QueryEscape writes a space as "+" and leaves "."
// unescaped, and some servers and proxies interpret both characters differently in a path.
var pathEscaper = strings.NewReplacer("+", "%20", ".", "%2E")

// Path builds a URL path, with an optional query, from a format. It replaces each %s with one name, escaped so that the
// name may contain any character.
func Path(format string, names ...string) string {
	escaped := make([]any, len(names))
	for i, name := range names {
		escaped[i] = pathEscaper.Replace(url.QueryEscape(name))
	}
	return fmt.Sprintf(format, escaped...)
}

// Get returns the status of the cluster from the node at addr, which is "unix:PATH" or "[http[s]://]HOST:PORT". Like
// all client functions, over TCP it sends the token in the environment variable TokenEnv, if that is set.
func Get(ctx context.Context, addr string) (st Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	err = Do(ctx, addr, "GET /v1/status", nil, &st)
	return st, err
}

// AtEnd requests the final status of the cluster from the node at addr, which the node sends after it has drained, just
// before it exits. AtEnd returns once the node has accepted the request, and the returned function blocks until the
// status arrives. To release the connection, the caller must call that function or cancel ctx.
func AtEnd(ctx context.Context, addr string) (wait func() (Status, error), err error) {
	resp, err := sendRequest(ctx, addr, "GET /v1/status/end", nil)
	if err != nil {
		return nil, err
	}
	return func() (st Status, err error) {
		err = readLines(ctx, addr, resp, func(b json.RawMessage) error { return json.Unmarshal(b, &st) })
		return st, err
	}, nil
}

// Do sends one request to the node at addr, which has the same form as for Get. The route is "METHOD /path". A non-nil
// body is sent as JSON, and the response is decoded into out unless that is nil. If the node rejects the request, the
// error is an *Error.
func Do(ctx context.Context, addr, route string, body, out any) error {
	var reqBody io.Reader
	if body != nil {
		b := new(bytes.Buffer)
		if err := writeJSON(b, body); err != nil {
			return fmt.Errorf("request %s: %w", route, err)
		}
		reqBody = b
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := sendRequest(ctx, addr, route, reqBody)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	respBody, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	switch {
	case err != nil:
		return &UnreachableError{Addr: addr, Err: err}
	case len(respBody) > maxResponseBytes:
		return fmt.Errorf("response from %s: longer than %d MiB, which no node sends", addr, maxResponseBytes>>20)
	case out == nil:
		return nil
	}
	if err := json.Unmarshal(respBody, out); err != nil {
		return fmt.Errorf("%s at %s: not a weir node's response: %w", route, addr, err)
	}
	return nil
}

// Stream is the client for routes whose response is a stream of JSON values. It sends body, which may be nil, while it
// reads the response, and calls onValue for every value in the response. The error is an *UnreachableError if the node
// cannot be reached or the connection breaks.
func Stream(ctx context.Context, addr, route string, body io.Reader, onValue func(json.RawMessage) error) error {
	if body != nil {
		body = io.NopCloser(body) // keep the transport from closing the caller's reader
	}
	resp, err := sendRequest(ctx, addr, route, body)
	if err != nil {
		return err
	}
	return readLines(ctx, addr, resp, onValue)
}

// readLines passes each JSON value of a streamed response to onValue, which must not retain it. It accepts both
// newline-delimited JSON and server-sent events, and skips lines that are not JSON, such as keepalives and event IDs. A
// Problem (an RFC 9457 error object) in the stream is returned as an *Error.
func readLines(ctx context.Context, addr string, resp *http.Response, onValue func(json.RawMessage) error) error {
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, maxResponseBytes)
	for lines.Scan() {
		value := bytes.TrimPrefix(lines.Bytes(), []byte("data: "))
		if !json.Valid(value) {
			continue
		}
		if failure := decodeProblem(value); failure != nil {
			return failure
		}
		if err := onValue(value); err != nil {
			return err
		}
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case lines.Err() != nil:
		return &UnreachableError{Addr: addr, Err: errors.New("the connection was closed")}
	}
	return nil
}

// sendRequest sends a request, and returns a successful response with its body still unread. If the node rejects the
// request, the error is an *Error.
func sendRequest(ctx context.Context, addr, route string, body io.Reader) (*http.Response, error) {
	base, tr, err := parseAddr(addr)
	if err != nil {
		return nil, err
	}
	tr.DisableKeepAlives = true
	tr.ResponseHeaderTimeout = requestTimeout
	method, path, _ := strings.Cut(route, " ")
	req, err := http.NewRequestWithContext(ctx, method, base+path, body)
	if err != nil {
		return nil, fmt.Errorf("address %s: %w", addr, err)
	}
	if strings.HasPrefix(route, fullBackupRoute) {
		tr.ResponseHeaderTimeout = maxSettleTimeout + backupStallTimeout
		req.Header.Set("TE", "trailers")
	}
	if secret := strings.TrimSpace(os.Getenv(TokenEnv)); secret != "" && !strings.HasPrefix(addr, "unix:") {
		req.Header.Set("Authorization", "Bearer "+secret)
	}
	resp, err := (&http.Client{Transport: tr}).Do(req)
	if err != nil {
		if errors.Is(ctx.Err(), context.Canceled) {
			return nil, context.Cause(ctx)
		}
		if ue, ok := errors.AsType[*url.Error](err); ok {
			err = ue.Err // omit the URL, whose host name is made up if the address is a Unix socket
		}
		return nil, &UnreachableError{Addr: addr, Err: err}
	}
	if resp.StatusCode < http.StatusMultipleChoices {
		return resp, nil
	}
	defer resp.Body.Close()
	respBody, _ := io.ReadAll(io.LimitReader(resp.Body, maxBodyBytes)) // on a read error, report whatever arrived
	if failure := decodeProblem(respBody); failure != nil {
		return nil, failure
	}
	line, _, _ := bytes.Cut(respBody, []byte("\n")) // not a Problem: the server is no weir node
	return nil, fmt.Errorf("%s at %s: %s: %.200s", route, addr, resp.Status, line)
}

// decodeProblem returns the *Error that value encodes if it is a Problem from weir, and nil otherwise. Such a Problem has
// a Type that starts with problemPrefix, and carries the exit code that the CLI should use.
func decodeProblem(value []byte) error {
	var p Problem
	if json.Unmarshal(value, &p) != nil || !strings.HasPrefix(p.Type, problemPrefix) {
		return nil
	}
	return &Error{Status: p.Status, Exit: p.Exit, Text: p.Detail}
}

// parseAddr converts a node address to a base URL and a transport that connects to it.
func parseAddr(addr string) (base string, tr *http.Transport, err error) {
	tr = &http.Transport{Proxy: nil} // ignore HTTP_PROXY, and always connect directly
	if path, ok := strings.CutPrefix(addr, "unix:"); ok && path != "" {
		tr.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}
		return "http://weir", tr, nil
	}
	text := addr
	if _, port, err := net.SplitHostPort(addr); err == nil && port != "" && !strings.Contains(addr, "://") {
		text = "http://" + addr
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" || text != addr && u.Path != "" {
		return "", nil, fmt.Errorf("%q: %w", addr, ErrAddress)
	}
	return u.Scheme + "://" + u.Host + strings.TrimRight(u.EscapedPath(), "/"), tr, nil // a proxy may serve the node under a path prefix
}
