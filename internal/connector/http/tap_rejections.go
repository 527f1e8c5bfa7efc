package http

import (
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
)

// A rejectionCounter makes rejected requests visible, because many senders neither retry nor report them.
type rejectionCounter struct {
	log  *slog.Logger
	gets atomic.Uint64 // GET requests that got a 200

	mu       sync.Mutex
	byStatus map[int]uint64
}

// add counts a rejected request, and logs it if it is the first with its status.
func (c *rejectionCounter) add(status int, message string) {
	c.mu.Lock()
	c.byStatus[status]++
	isFirst := c.byStatus[status] == 1
	c.mu.Unlock()
	if isFirst {
		c.log.Warn("an http tap rejected a request; weir status counts any further ones", "status", status, "reason", message)
	}
}

// addGet counts a GET that was taken for a health check, and logs it if it is the first. A client that follows a redirect
// turns its POST into such a GET, and then believes that its event was stored.
func (c *rejectionCounter) addGet() {
	if c.gets.Add(1) == 1 {
		c.log.Warn("an http tap got a GET, which makes no record: unless it is a health check, a redirect may have " +
			"turned a POST into it; weir status counts any further ones")
	}
}

// EmptyGets returns the number of GET requests that got a 200, and made no record.
func (t *httpTap) EmptyGets() uint64 { return t.rejections.gets.Load() }

// RejectedRequests returns the number of requests that have made no record, by HTTP status.
func (t *httpTap) RejectedRequests() map[int]uint64 {
	t.rejections.mu.Lock()
	defer t.rejections.mu.Unlock()
	return maps.Clone(t.rejections.byStatus)
}
