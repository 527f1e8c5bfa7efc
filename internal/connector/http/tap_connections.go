package http

import (
	"context"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sync/semaphore"
)

// A connectionBudget limits the connections of HTTP taps. Each takes a file descriptor, and a burst that took them all
// would keep programs from starting and sinks from opening their files. Further clients wait in the kernel's backlog.
type connectionBudget struct {
	size  int64
	slots *semaphore.Weighted
	open  atomic.Int64 // the slots in use
}

// processConnections returns the budget that all taps of this process share: half of its file descriptors.
var processConnections = sync.OnceValue(func() *connectionBudget {
	limit := syscall.Rlimit{Cur: 1024}
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // On failure, the usual limit applies.
	size := int64(min(limit.Cur/2, math.MaxInt32))
	return &connectionBudget{size: size, slots: semaphore.NewWeighted(size)}
})

// maxRequests returns how many requests of a tap may wait. It leaves connections on which to tell others to retry.
func (b *connectionBudget) maxRequests() int { return int(min(maxActiveRequests, b.size-b.size/8)) }

// allowsKeepAlive reports whether a connection may stay open after its response. Idle ones must not use up the budget.
func (b *connectionBudget) allowsKeepAlive() bool { return b.open.Load() <= b.size/2 }

// limit returns a listener whose connections count against the budget.
func (b *connectionBudget) limit(ln net.Listener) net.Listener {
	ctx, cancel := context.WithCancel(context.Background())
	return &budgetedListener{ln, b, ctx, cancel}
}

type budgetedListener struct {
	net.Listener
	budget *connectionBudget
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
}

// Accept takes a slot only once it has a connection, so that a tap without clients holds none.
func (l *budgetedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if l.budget.slots.Acquire(l.ctx, 1) != nil {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	l.budget.open.Add(1)
	return &budgetedConn{conn, sync.OnceFunc(func() {
		l.budget.open.Add(-1)
		l.budget.slots.Release(1)
	})}, nil
}

func (l *budgetedListener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

type budgetedConn struct {
	net.Conn
	release func()
}

func (c *budgetedConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}
