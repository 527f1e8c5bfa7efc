package perinput

import (
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
)

// pollInterval is how often a tap or a sink reads the log while the other is in another process. A sink also collects acks for
// this long after a call, so that their outputs share a few syncs.
const pollInterval = 5 * time.Millisecond

// A participant is a tap or a sink of this process that uses a log. It wakes the others after it has appended an entry for them.
// A call carries no data: the log stays the only source of facts, whichever process has written it.
type participant struct {
	logPath, role string
	// called has a pending signal if another participant has called, joined or left since the last receive.
	called chan struct{}
}

// participants lists all participants of this process. Roles are opened one by one, and share nothing else.
var participants struct {
	mu  sync.Mutex
	all []*participant
}

// join adds a participant, which must leave later.
func join(logPath, role string) *participant {
	p := &participant{logPath: logPath, role: role, called: make(chan struct{}, 1)}
	participants.mu.Lock()
	participants.all = append(participants.all, p)
	participants.mu.Unlock()
	p.wakeOthers() // The other participants stop polling now, and so might miss the last entry of a predecessor in another process.
	return p
}

// leave makes the others poll again, unless the role has another participant.
func (p *participant) leave() {
	participants.mu.Lock()
	participants.all = slices.DeleteFunc(participants.all, func(other *participant) bool { return other == p })
	participants.mu.Unlock()
	p.wakeOthers()
}

// wakeOthers never blocks.
func (p *participant) wakeOthers() {
	participants.mu.Lock()
	defer participants.mu.Unlock()
	for _, other := range participants.all {
		if other != p && other.logPath == p.logPath {
			wait.Notify(other.called)
		}
	}
}

// isCalledBy reports whether all the roles are in this process, so that p may wait for their call instead of polling.
func (p *participant) isCalledBy(roles ...string) bool {
	participants.mu.Lock()
	defer participants.mu.Unlock()
	for _, role := range roles {
		hasRole := func(other *participant) bool { return other.logPath == p.logPath && other.role == role }
		if !slices.ContainsFunc(participants.all, hasRole) {
			return false
		}
	}
	return true
}
