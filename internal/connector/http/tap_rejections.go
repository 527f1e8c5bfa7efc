package http

import (
	"log/slog"
	"maps"
	"sync"
)

// A rejectionCounter makes rejected requests visible, because many senders neither retry nor report them.
type rejectionCounter struct {
	log *slog.Logger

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

// RejectedRequests returns the number of requests that have made no record, by HTTP status.
func (t *httpTap) RejectedRequests() map[int]uint64 {
	t.rejections.mu.Lock()
	defer t.rejections.mu.Unlock()
	return maps.Clone(t.rejections.byStatus)
}
