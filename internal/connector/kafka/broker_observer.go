package kafka

import (
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/connector/store"
)

const (
	// dialFailureTTL is how long a failed dial explains a wait. A client that still needs the broker dials again sooner.
	dialFailureTTL = 3 * requestTimeout
	// minReportedThrottle is the shortest pause for a quota that counts as a wait.
	minReportedThrottle = time.Second
)

// A brokerObserver learns from franz-go's hooks why requests are delayed. The client retries dials and waits out quotas by
// itself, so its caller sees only a timeout. All clients of a tap or a sink share one observer.
type brokerObserver struct {
	log          *slog.Logger
	quotaWarning sync.Once
	hasConnected atomic.Bool // a broker has responded, so the setting tls matches its port

	mu             sync.Mutex
	unreachable    kgo.BrokerMetadata // the broker of the last failed dial
	dialErr        error              // nil once that broker has been reached
	dialFailedAt   time.Time
	throttledUntil time.Time
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (o *brokerObserver) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err == nil {
		o.hasConnected.Store(true)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case broker.NodeID < 0: // A bootstrap address comes from the user, and not from the cluster.
	case isDialFailure(err):
		o.unreachable, o.dialErr, o.dialFailedAt = broker, err, time.Now()
	case err == nil && broker.NodeID == o.unreachable.NodeID:
		o.dialErr = nil
	}
}

// OnBrokerThrottle implements kgo.HookBrokerThrottle.
func (o *brokerObserver) OnBrokerThrottle(broker kgo.BrokerMetadata, pause time.Duration, _ bool) {
	if pause < minReportedThrottle {
		return
	}
	o.quotaWarning.Do(func() { o.log.Warn(errQuota.Error(), "broker", broker.NodeID, "pause", pause) })
	o.mu.Lock()
	defer o.mu.Unlock()
	if until := time.Now().Add(pause); until.After(o.throttledUntil) {
		o.throttledUntil = until
	}
}

// quotaError returns errQuota while a broker throttles the client, and otherwise nil.
func (o *brokerObserver) quotaError() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Now().Before(o.throttledUntil) {
		return errQuota
	}
	return nil
}

// dialError describes the advertised address that the client is failing to reach, or returns nil.
func (o *brokerObserver) dialError() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.dialErr == nil || time.Since(o.dialFailedAt) > dialFailureTTL {
		return nil
	}
	addr := net.JoinHostPort(o.unreachable.Host, strconv.Itoa(int(o.unreachable.Port)))
	return fmt.Errorf("no broker can be reached at %s, which broker %d advertises (%v): "+
		"check that it is running, and its advertised.listeners", addr, o.unreachable.NodeID, store.NetworkCause(o.dialErr))
}
