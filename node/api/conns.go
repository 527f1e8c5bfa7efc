package api

import (
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"
)

// connsMax is how many connections the TCP port has at once: twice what weir submit -f needs. Each may cost some 50 KiB.
const connsMax = 1024

// conns bounds the connections of a server. A new connection takes the place of the one that has been without a request for the longest
// time. So clients that send slowly, or nothing, keep nobody out.
type conns struct {
	guard *guard

	mu    sync.Mutex
	since map[net.Conn]time.Time // when the connection began to wait for a request; zero: a request is at work
}

// change is the ConnState of the server.
func (cs *conns) change(c net.Conn, state http.ConnState) {
	evicted := cs.set(c, state)
	if evicted == nil {
		return
	}
	cs.guard.note(evicted.RemoteAddr().String(), "err", "too many connections: this one has sent no request")
	if secure, ok := evicted.(*tls.Conn); ok {
		evicted = secure.NetConn() // the Close of TLS may wait for the peer
	}
	evicted.Close()
}

// set notes the state of a connection. It returns the connection that must go, or nil.
func (cs *conns) set(c net.Conn, state http.ConnState) (evicted net.Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch _, known := cs.since[c]; {
	case state == http.StateNew, known && state == http.StateIdle:
		cs.since[c] = time.Now()
	case known && state == http.StateActive:
		cs.since[c] = time.Time{}
	default:
		delete(cs.since, c)
	}
	if len(cs.since) <= connsMax {
		return nil
	}
	evicted, oldest := c, time.Now()
	for other, since := range cs.since {
		if !since.IsZero() && since.Before(oldest) {
			evicted, oldest = other, since
		}
	}
	delete(cs.since, evicted)
	return evicted
}
