// Package redis is the connector for Redis: a tap that reads a stream, a sink, and the connection that both use. The connection never
// retries a command. The goroutines of its client end with Close.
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

// Conn is the way to one server, or to its cluster. One goroutine at a time uses it.
type Conn struct {
	Addr string // host:port, or the path of a socket
	DB   int

	opt    rueidis.ClientOption
	client rueidis.Client // nil: not connected
}

// NewConn reads a URL, and does not connect yet. A connection that gives no answer within timeout counts as dead. The error does not
// repeat the URL, which may hold a password.
func NewConn(address string, timeout time.Duration) (*Conn, error) {
	unreadable := errors.New("redis: the URL cannot be read: write it as redis://USER:PASSWORD@HOST:PORT/DB or unix:///PATH?db=DB")
	u, err := url.Parse(address)
	if err != nil {
		return nil, unreadable
	}
	if u.Scheme == "redis+unix" {
		u.Scheme = "unix"
	}
	u.Path, u.RawPath = strings.TrimRight(u.Path, "/"), ""
	opt, err := rueidis.ParseURL(u.String())
	if err != nil || opt.InitAddress[0] == "" {
		return nil, unreadable
	}
	// The addresses that a cluster tells may not be reachable from outside, so they are used only when an answer leads there.
	opt.ForceSingleClient = len(opt.InitAddress) == 1
	opt.DisableCache, opt.DisableRetry, opt.ConnWriteTimeout = true, true, timeout
	return &Conn{Addr: opt.InitAddress[0], DB: opt.SelectDB, opt: opt}, nil
}

// Client returns the client, and whether it has connected just now. The timeouts bound the wait.
func (c *Conn) Client() (client rueidis.Client, fresh bool, err error) {
	if c.client != nil {
		return c.client, false, nil
	}
	client, err = rueidis.NewClient(c.opt)
	if re, ok := rueidis.IsRedisErr(err); ok && strings.HasPrefix(re.Error(), "NOPROTO") && !c.opt.AlwaysRESP2 {
		c.opt.AlwaysRESP2 = true
		return c.Client()
	}
	if err != nil {
		return nil, false, dialerror.Explain(err)
	}
	c.client = client
	return client, true, nil
}

// How errors begin. One that has no kind of its own comes without the word ERR.
var (
	passing = []string{"ASK ", "BUSY ", "CLUSTERDOWN ", "LOADING ", "MASTERDOWN ", "MISCONF ", "MOVED ", "NOREPLICAS ", "OOM ", "READONLY ",
		"TRYAGAIN ", "UNBLOCKED ", "UNKILLABLE ", "max number of clients"}
	lasting = []string{"CROSSSLOT ", "DENIED ", "NOAUTH ", "NOPERM ", "WRONGPASS ", "WRONGTYPE ", "unknown command", "DB index", "invalid DB index",
		"invalid password", "AUTH ", "SELECT is not allowed", "The user executing the script", "ACL failure in script"}
)

// HandleServerError takes the error that a server has answered, and reports whether it is known to pass by itself, or known to last. If another
// server may do better, the next Client connects anew.
func (c *Conn) HandleServerError(answer *rueidis.RedisError) (passes, lasts bool) {
	begins := func(s string) bool { return strings.HasPrefix(answer.Error(), s) }
	switch {
	case begins("MOVED "), begins("ASK "):
		c.opt.ForceSingleClient = false
		c.Close()
	case begins("READONLY "), begins("MASTERDOWN "): // the address may lead to the new primary by now
		c.Close()
	}
	return slices.ContainsFunc(passing, begins), slices.ContainsFunc(lasting, begins)
}

// Close ends the connection. Client may be called again.
func (c *Conn) Close() {
	if c.client != nil {
		c.client.Close()
	}
	c.client = nil
}
