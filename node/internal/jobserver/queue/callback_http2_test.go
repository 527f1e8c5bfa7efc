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

// An HTTP/2 connection outlives a request that times out. The retries of a callback must not all reuse that dead
// connection.
func TestCallbackRedialsUnresponsiveConnection(t *testing.T) {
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
			clientEnd, serverEnd := net.Pipe()
			dials++
			t.Cleanup(func() { serverEnd.Close() })
			go io.Copy(io.Discard, serverEnd) // stopped by the cleanup
			const settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
			go io.WriteString(serverEnd, settings) // the only thing that the server ever sends
			return clientEnd, nil
		}
		for range 3 {
			if _, err := client.Post("http://127.0.0.1/", "", nil); err == nil {
				t.Fatal("a silent server has answered")
			}
			time.Sleep(callbackRetryDelay)
		}
		if dials < 2 {
			t.Errorf("three tries went into %d connection", dials)
		}
	})
}
