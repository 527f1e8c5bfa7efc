package api

import (
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"
)

// maxConns limits the open connections on the TCP port. It is twice what `weir submit -f` needs. Each connection may
// cost about 50 KiB.
const maxConns = 1024

// connLimiter bounds the number of connections to the API's TCP port. At the limit, a new connection replaces the one
// that has waited longest for a request. Clients that send slowly or not at all (Slowloris) therefore cannot lock
// others out.
type connLimiter struct {
	auth *authorizer // used only to log closed connections, because its log of rejected requests is rate-limited

	mu sync.Mutex
	// idleSince records when each connection started to wait for a request. The time is zero while a request is being
	// served. Guarded by mu.
	idleSince map[net.Conn]time.Time
}

// onStateChange is the http.Server.ConnState hook. It closes a connection if there are too many.
func (l *connLimiter) onStateChange(c net.Conn, state http.ConnState) {
	evicted := l.track(c, state)
	if evicted == nil {
		return
	}
	l.auth.logRejection(evicted.RemoteAddr().String(), "err", "too many connections: this one has sent no request")
	if secure, ok := evicted.(*tls.Conn); ok {
		evicted = secure.NetConn() // closing the TLS layer could block on the peer
	}
	evicted.Close()
}

// track records the state of a connection. Above the limit it returns the connection to close, which is c itself if all
// others are serving requests. Otherwise it returns nil.
func (l *connLimiter) track(c net.Conn, state http.ConnState) (evicted net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch _, known := l.idleSince[c]; {
	case state == http.StateNew, known && state == http.StateIdle:
		l.idleSince[c] = time.Now()
	case known && state == http.StateActive:
		l.idleSince[c] = time.Time{}
	default:
		delete(l.idleSince, c)
	}
	if len(l.idleSince) <= maxConns {
		return nil
	}
	evicted, oldest := c, time.Now()
	for other, idleAt := range l.idleSince {
		if !idleAt.IsZero() && idleAt.Before(oldest) {
			evicted, oldest = other, idleAt
		}
	}
	delete(l.idleSince, evicted)
	return evicted
}
