package queue

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// A connection of HTTP/2 outlives a request that gets no answer. The later tries of a callback must not all go into it.
func TestCallbackReplacesASilentConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, dials := NewCallbacks(nil, nil).client, 0
		transport, ok := client.Transport.(*http.Transport)
		if !ok {
			transport = http.DefaultTransport.(*http.Transport).Clone()
			client.Transport = transport
		}
		transport.Proxy, transport.Protocols = nil, new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			dials++
			t.Cleanup(func() { far.Close() })
			go io.Copy(io.Discard, far) // ended by the cleanup
			const settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
			go io.WriteString(far, settings) // the server's last word
			return near, nil
		}
		for range 3 {
			if _, err := client.Post("http://127.0.0.1/", "", nil); err == nil {
				t.Fatal("a silent server has answered")
			}
			time.Sleep(callbackPause)
		}
		if dials < 2 {
			t.Errorf("three tries went into %d connection", dials)
		}
	})
}
