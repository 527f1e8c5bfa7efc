package ssh

// A host may be rebooted during a long run. While another host works, the fleet therefore keeps trying one that is down
// or lost. It never repeats a login that the server or the client has rejected, because servers ban clients for that.

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

// reconnectInterval is the default of Config.ReconnectInterval.
const reconnectInterval = 10 * time.Second

// ssh exits with 255 for every failure, so only its messages tell them apart. A failure that matches neither pattern is
// not retried.
var (
	unreachablePattern = regexp.MustCompile(`^(ssh: |(kex|ssh)_exchange_identification:|Connection (closed|reset|timed out) |channel \d+: open failed)`)
	rejectedPattern    = regexp.MustCompile(`Permission denied|(?i)host key|authentication fail|IDENTIFICATION HAS CHANGED`)
)

// keepConnected runs a node on the host of first, and another after each loss, until ctx is done. Each node has a new ID,
// since it lacks whatever its predecessor has stored.
func (f *Fleet) keepConnected(ctx context.Context, first *remoteHost) {
	h, joinedNodes := first, 0
	for {
		err := h.run(ctx)
		f.markEnded(ctx, h, err)
		if !h.mayReturn() {
			if h.isReconnect && ctx.Err() == nil {
				f.cfg.Warn(fmt.Sprintf("host %s is not tried again: %v", h.name, err))
			}
			return
		}
		if h.admitted {
			joinedNodes++
		}
		if !f.awaitReconnect(ctx) {
			return
		}
		h = &remoteHost{fleet: f, name: first.name, cpus: first.cpus, id: first.id, isReconnect: true}
		if joinedNodes > 0 { // nodeIDs makes no ID with an underscore.
			h.id += topology.NodeID(fmt.Sprint("_", joinedNodes+1))
		}
	}
}

// awaitReconnect waits for at least one interval, until another host works. It returns false if the run has ended instead.
func (f *Fleet) awaitReconnect(ctx context.Context) bool {
	for wait.Sleep(ctx, f.cfg.ReconnectInterval) == nil && !wait.Poll(f.allLost) {
		if working, _ := f.Nodes(); len(working) > 0 {
			return true
		}
	}
	return false
}

// mayReturn reports whether a host whose session has ended was down or lost, as opposed to unusable.
func (h *remoteHost) mayReturn() bool {
	s := h.session
	switch {
	case h.admitted:
		return true
	case s == nil, h.isUnusable, s.failure != "", s.wasRejected:
		return false
	}
	return s.hasLoggedIn || s.wasUnreachable
}

// HostOf returns the ID of the first node of the host that the given node ran on.
func HostOf(node string) string {
	host, _, _ := strings.Cut(node, "_")
	return host
}
