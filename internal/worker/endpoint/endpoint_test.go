package endpoint

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
)

func TestConflictAfterOwnRetryIsNoAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		classify := func(c *Client, q *Request, status int) error {
			return c.ClassifyResponse(q, &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(""))})
		}
		usesAttempt := func(err error) bool { return err != nil && stream.ExitCode(err) == 0 }
		newClient := func(dead ...int) *Client {
			c, _ := New(Config{URL: "http://127.0.0.1", Timeout: time.Minute, Dead: dead})
			return c
		}
		first, repeated := &Request{Record: &stream.Record{Attempt: 1}}, &Request{Record: &stream.Record{Attempt: 1, Repeated: true}}
		c := newClient()
		if err := classify(c, first, http.StatusConflict); !usesAttempt(err) {
			t.Errorf("a first try gave %v", err)
		}
		if err := classify(c, &Request{Record: &stream.Record{Attempt: 2}}, http.StatusConflict); !usesAttempt(err) {
			t.Errorf("the retry of a real conflict gave %v", err)
		}
		_ = classify(c, first, http.StatusGatewayTimeout)
		if err := classify(c, first, http.StatusConflict); !stream.IsDeferred(err) {
			t.Errorf("a retry gave %v", err)
		}
		time.Sleep(conflictWaitTimeouts * time.Minute) // virtual time, to the end of the wait for a conflict
		if err := classify(c, repeated, http.StatusConflict); !usesAttempt(err) {
			t.Errorf("a lasting conflict gave %v", err)
		}
		if err := classify(newClient(), repeated, http.StatusConflict); !stream.IsDeferred(err) {
			t.Errorf("a record from another node gave %v", err)
		}
		if err := classify(newClient(http.StatusConflict), repeated, http.StatusConflict); !stream.IsPoison(err) {
			t.Errorf("dead: [409] gave %v", err)
		}
	})
}

// HTTP/2 frames (RFC 9113, section 6). The last three concern stream 1.
const (
	settingsFrame      = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	goAwayFrame        = "\x00\x00\x08\x07\x00\x00\x00\x00\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00"
	refusedStreamFrame = "\x00\x00\x04\x03\x00\x00\x00\x00\x01" + "\x00\x00\x00\x07"
	status200Frame     = "\x00\x00\x01\x01\x05\x00\x00\x00\x01" + "\x88"
)

// startHTTP2Client returns a client whose server replies to the first request of each connection with a raw frame.
func startHTTP2Client(t *testing.T, method string, frames ...string) (*Client, *url.URL) {
	var connections atomic.Int32
	server := httptest.NewUnstartedServer(nil)
	server.EnableHTTP2 = true
	server.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){"h2": func(_ *http.Server, conn *tls.Conn, _ http.Handler) {
		const prefaceBytes, headersType = 24, 1
		_, _ = io.WriteString(conn, settingsFrame)
		_, err := io.CopyN(io.Discard, conn, prefaceBytes)
		for head := make([]byte, 9); err == nil && head[3] != headersType; {
			if _, err = io.ReadFull(conn, head); err == nil {
				_, err = io.CopyN(io.Discard, conn, int64(head[1])<<8|int64(head[2]))
			}
		}
		_, _ = io.WriteString(conn, frames[min(int(connections.Add(1)), len(frames))-1])
		_, _ = io.Copy(io.Discard, conn)
	}}
	server.StartTLS()
	t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	c, err := New(Config{URL: server.URL, Method: method, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	for _, transport := range []*http.Transport{c.pooled, c.unpooled} {
		transport.TLSClientConfig = server.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	}
	u, _ := url.Parse(server.URL)
	return c, u
}

func TestUnprocessedRequestIsNoAttempt(t *testing.T) {
	tier.Slow(t)
	for name, c := range map[string]struct {
		method    string
		frames    []string
		processed bool
	}{
		"GOAWAY":                 {"POST", []string{goAwayFrame, status200Frame}, true},
		"GOAWAY without a body":  {"GET", []string{goAwayFrame, status200Frame}, true},
		"REFUSED_STREAM":         {"POST", []string{refusedStreamFrame, status200Frame}, true},
		"GOAWAY each time":       {"POST", []string{goAwayFrame}, false},
		"REFUSED_STREAM forever": {"POST", []string{refusedStreamFrame}, false},
	} {
		client, u := startHTTP2Client(t, c.method, c.frames...)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		resp, connected, err := client.Do(ctx, &Request{Record: new(stream.Record), url: u, body: []byte("a")})
		if err == nil {
			_ = resp.Body.Close()
		}
		cancel()
		if connected != c.processed || (err == nil) != c.processed {
			t.Errorf("%s: connected is %v, and the error %v", name, connected, err)
		}
	}
}
