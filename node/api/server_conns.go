package api

import (
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"
)

// maxConns limits the open connections on the API's TCP port. "weir submit -f", which submits a file of jobs, makes up
// to 512 concurrent requests, and the limit is twice that. Each connection may cost about 50 KiB.
const maxConns = 1024

// connLimiter bounds the number of connections to the API's TCP port. At the limit, a new connection replaces the one
// that has waited longest for a request. Clients that send slowly or not at all (Slowloris) therefore cannot lock
// others out.
type connLimiter struct {
	// auth is used only for its rate-limited log of rejections, in which connLimiter reports the connections that it
	// closes.
	auth *authorizer

	mu sync.Mutex
	// idleSince records when each connection started to wait for a request. The time is zero while a request is being
	// served. Guarded by mu.
	idleSince map[net.Conn]time.Time
}

// onStateChange is the http.Server.ConnState hook. It closes a connection if there are too many.
func (l *connLimiter) onStateChange(c net.Conn, state http.ConnState) {
	toClose := l.track(c, state)
	if toClose == nil {
		return
	}
	l.auth.logRejection(toClose.RemoteAddr().String(), "err", "too many connections: this one has sent no request")
	if secure, ok := toClose.(*tls.Conn); ok {
		toClose = secure.NetConn() // closing the TLS layer could block on the peer
	}
	toClose.Close()
}

// track records the state of a connection. Above the limit it returns the connection to close, which is c itself if all
// others are serving requests. Otherwise it returns nil.
func (l *connLimiter) track(c net.Conn, state http.ConnState) (toClose net.Conn) {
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
	toClose, oldest := c, time.Now()
	for other, idleAt := range l.idleSince {
		if !idleAt.IsZero() && idleAt.Before(oldest) {
			toClose, oldest = other, idleAt
		}
	}
	delete(l.idleSince, toClose)
	return toClose
}
