// Package redis connects weir to Redis Streams. It has a tap that reads a stream, a sink that appends to one, and the
// connection that both use. The connection never retries a command by itself. Closing it stops the goroutines of the
// Redis client library, rueidis.
package redis

import (
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"weir/internal/base/dialerror"
)

// Conn is a lazily opened connection to a Redis server, or to the Redis Cluster that the server belongs to. It is not
// safe for concurrent use.
type Conn struct {
	Addr string // host:port, or the path of a Unix socket
	DB   int

	options rueidis.ClientOption
	client  rueidis.Client // nil if not connected
}

// NewConn parses a URL, and does not connect yet. A connection that does not respond within timeout is considered dead.
// The error does not quote the URL, which may contain a password.
func NewConn(address string, timeout time.Duration) (*Conn, error) {
	errBadURL := errors.New("redis: the URL cannot be parsed: write it as redis://USER:PASSWORD@HOST:PORT/DB or unix:///PATH?db=DB")
	u, err := url.Parse(address)
	if err != nil {
		return nil, errBadURL
	}
	if u.Scheme == "redis+unix" {
		u.Scheme = "unix"
	}
	u.Path, u.RawPath = strings.TrimRight(u.Path, "/"), ""
	opt, err := rueidis.ParseURL(u.String())
	if err != nil || opt.InitAddress[0] == "" {
		return nil, errBadURL
	}
	// The addresses that a Redis Cluster advertises for its servers may not be reachable from outside it. So if the URL has
	// one address, the client uses only that server, until the server responds with a redirect.
	opt.ForceSingleClient = len(opt.InitAddress) == 1
	opt.DisableCache, opt.DisableRetry, opt.ConnWriteTimeout = true, true, timeout
	return &Conn{Addr: opt.InitAddress[0], DB: opt.SelectDB, options: opt}, nil
}

// Client returns the client, and connects if necessary. isNew reports whether this call connected. Connecting cannot
// be canceled, but the connection's timeouts bound the wait.
func (c *Conn) Client() (client rueidis.Client, isNew bool, err error) {
	if c.client != nil {
		return c.client, false, nil
	}
	client, err = rueidis.NewClient(c.options)
	// A server that does not speak RESP3 responds with NOPROTO, so fall back to RESP2.
	if re, ok := rueidis.IsRedisErr(err); ok && strings.HasPrefix(re.Error(), "NOPROTO") && !c.options.AlwaysRESP2 {
		c.options.AlwaysRESP2 = true
		return c.Client()
	}
	if err != nil {
		return nil, false, dialerror.Explain(err)
	}
	c.client = client
	return client, true, nil
}

// Prefixes of the server errors that are known to be transient or permanent. Most are error codes. Errors with the
// generic code ERR are recognized by the start of their text instead, because rueidis strips that code.
var (
	transientPrefixes = []string{"ASK ", "BUSY ", "CLUSTERDOWN ", "LOADING ", "MASTERDOWN ", "MISCONF ", "MOVED ", "NOREPLICAS ", "OOM ", "READONLY ",
		"TRYAGAIN ", "UNBLOCKED ", "UNKILLABLE ", "max number of clients"}
	permanentPrefixes = []string{"CROSSSLOT ", "DENIED ", "NOAUTH ", "NOPERM ", "WRONGPASS ", "WRONGTYPE ", "unknown command", "DB index", "invalid DB index",
		"invalid password", "AUTH ", "SELECT is not allowed", "The user executing the script", "ACL failure in script"}
)

// HandleServerError reports whether an error response is known to be transient, or known to be permanent. After a
// redirect, or an error which shows that the server is a replica, it also closes the connection. The next call of
// Client then reconnects, and may reach the right server.
func (c *Conn) HandleServerError(serverErr *rueidis.RedisError) (transient, permanent bool) {
	hasPrefix := func(s string) bool { return strings.HasPrefix(serverErr.Error(), s) }
	switch {
	case hasPrefix("MOVED "), hasPrefix("ASK "):
		c.options.ForceSingleClient = false
		c.Close()
	case hasPrefix("READONLY "), hasPrefix("MASTERDOWN "): // after a failover, the address may lead to the new primary
		c.Close()
	}
	return slices.ContainsFunc(transientPrefixes, hasPrefix), slices.ContainsFunc(permanentPrefixes, hasPrefix)
}

// Close closes the connection. A later call of Client opens a new one.
func (c *Conn) Close() {
	if c.client != nil {
		c.client.Close()
	}
	c.client = nil
}
