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
	// answerBytesMax is the most an answer may hold, in bytes: a dead letter, whose body is the
	// largest there is, as base64. A status of 500 nodes with 10 000 edges is 3 MiB.
	answerBytesMax = topology.RecordBytesCeiling/3*4 + 1<<20
	// getWait is how long the status may take: the node itself waits a second for the others.
	getWait = 5 * time.Second
	// callWait is how long other answers may take: a call of weir waits up to 10 s for a job.
	callWait = 16 * time.Second
)

// ErrAddress is the error of an address that Get cannot read.
var ErrAddress = errors.New("an address is unix:PATH, HOST:PORT, http://HOST:PORT or https://HOST:PORT")

// UnreachableError says that nobody answers at an address.
type UnreachableError struct {
	Addr string
	Err  error
}

func (e *UnreachableError) Error() string {
	if op, ok := errors.AsType[*net.OpError](e.Err); ok && op.Op == "dial" {
		return fmt.Sprintf("no node answers at %s (%s): check the address, and that the node runs", e.Addr, dialerror.Cause(op.Err))
	}
	return fmt.Sprintf("no node answers at %s: %s", e.Addr, dialerror.Cause(e.Err))
}

func (e *UnreachableError) Unwrap() error { return e.Err }

// unambiguous escapes + and ., which mean something else in a path to some servers and proxies.
var unambiguous = strings.NewReplacer("+", "%20", ".", "%2E")

// Path fills names into a path or its query: each %s is one, whatever characters it has.
func Path(format string, names ...string) string {
	escaped := make([]any, len(names))
	for i, name := range names {
		escaped[i] = unambiguous.Replace(url.QueryEscape(name))
	}
	return fmt.Sprintf(format, escaped...)
}

// Get asks the node at addr, "unix:PATH" or "[http[s]://]HOST:PORT", for the status of its cluster. Like all calls over TCP, it sends
// the token of TokenEnv, if that is set.
func Get(ctx context.Context, addr string) (st Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, getWait)
	defer cancel()
	err = Do(ctx, addr, "GET /v1/status", nil, &st)
	return st, err
}

// AtEnd asks the node at addr for the status of its cluster as it is when the node, having
// drained, ends. It returns once the node has taken the question, and wait when it has answered;
// call wait, or end ctx.
func AtEnd(ctx context.Context, addr string) (wait func() (Status, error), err error) {
	resp, err := send(ctx, addr, "GET /v1/status/end", nil)
	if err != nil {
		return nil, err
	}
	return func() (st Status, err error) {
		err = readLines(ctx, addr, resp, func(b json.RawMessage) error { return json.Unmarshal(b, &st) })
		return st, err
	}, nil
}

// Do asks the node at addr, as Get takes it, for "METHOD /path". A body that is not nil goes as JSON. The answer is read into out,
// unless that is nil. The error is an *Error where the node refused.
func Do(ctx context.Context, addr, route string, body, out any) error {
	var sent io.Reader
	if body != nil {
		b := new(bytes.Buffer)
		if err := encode(b, body); err != nil {
			return fmt.Errorf("ask %s: %w", route, err)
		}
		sent = b
	}
	ctx, cancel := context.WithTimeout(ctx, callWait)
	defer cancel()
	resp, err := send(ctx, addr, routeOfCall(route), sent)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, answerBytesMax+1))
	switch {
	case err != nil:
		return &UnreachableError{Addr: addr, Err: err}
	case len(answer) > answerBytesMax:
		return fmt.Errorf("answer of %s: longer than %d MiB, which no node sends", addr, answerBytesMax>>20)
	case out == nil:
		return nil
	}
	if err := json.Unmarshal(answer, out); err != nil {
		return fmt.Errorf("%s at %s: not a weir node's answer: %w", route, addr, err)
	}
	return nil
}

// Stream is Do for what AddStream adds: body, which may be nil, is sent as it comes, and each gets each value. The error is an
// *UnreachableError where the node is not there, or no more.
func Stream(ctx context.Context, addr, route string, body io.Reader, each func(json.RawMessage) error) error {
	if body != nil {
		body = io.NopCloser(body) // the transport would close it
	}
	resp, err := send(ctx, addr, route, body)
	if err != nil {
		return err
	}
	return readLines(ctx, addr, resp, each)
}

// readLines hands the values of an answer to each, which must not keep them. A line that is no JSON is a sign of life, or the id of an
// event.
func readLines(ctx context.Context, addr string, resp *http.Response, each func(json.RawMessage) error) error {
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, answerBytesMax)
	for lines.Scan() {
		value := bytes.TrimPrefix(lines.Bytes(), []byte("data: "))
		if !json.Valid(value) {
			continue
		}
		if failure := errorOf(value); failure != nil {
			return failure
		}
		if err := each(value); err != nil {
			return err
		}
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case lines.Err() != nil:
		return &UnreachableError{Addr: addr, Err: errors.New("it has gone")}
	}
	return nil
}

// send returns an answer whose body is still to come. The error is an *Error where the node refused.
func send(ctx context.Context, addr, route string, body io.Reader) (*http.Response, error) {
	base, tr, err := parseAddr(addr)
	if err != nil {
		return nil, err
	}
	tr.DisableKeepAlives = true
	tr.ResponseHeaderTimeout = callWait
	method, path, _ := strings.Cut(route, " ")
	req, err := http.NewRequestWithContext(ctx, method, base+path, body)
	if err != nil {
		return nil, fmt.Errorf("address %s: %w", addr, err)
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
			err = ue.Err // without the made-up URL of a socket
		}
		return nil, &UnreachableError{Addr: addr, Err: err}
	}
	if resp.StatusCode < http.StatusMultipleChoices {
		return resp, nil
	}
	defer resp.Body.Close()
	answer, _ := io.ReadAll(io.LimitReader(resp.Body, bodyBytesMax)) // what came is all there is to say
	if failure := errorOf(answer); failure != nil {
		return nil, failure
	}
	line, _, _ := bytes.Cut(answer, []byte("\n")) // of an older node, or none
	return nil, fmt.Errorf("%s at %s: %s: %.200s", route, addr, resp.Status, line)
}

// errorOf returns the error that a Problem is, and nil of another value.
func errorOf(value []byte) error {
	var p Problem
	if json.Unmarshal(value, &p) != nil || !strings.HasPrefix(p.Type, problemPrefix) {
		return nil
	}
	return &Error{Status: p.Status, Exit: p.Exit, Text: p.Detail}
}

// parseAddr splits an address into the base of its URLs and how to get there.
func parseAddr(addr string) (base string, tr *http.Transport, err error) {
	tr = &http.Transport{Proxy: nil} // nodes are asked directly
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
	return u.Scheme + "://" + u.Host + strings.TrimRight(u.EscapedPath(), "/"), tr, nil // a proxy may serve the node below a path
}
