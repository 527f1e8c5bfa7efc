package ssh

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// loginTimeout bounds the ssh login, including the login shell, and then separately the start of the uploaded binary.
	// It is long because the user may have to type a password.
	loginTimeout = time.Minute
	// maxConcurrentLogins limits the logins in progress through one server. By default, sshd starts to drop connections at
	// 10 (MaxStartups).
	maxConcurrentLogins = 8
	// A login that the server drops is tried up to maxLoginAttempts times. The delay grows by loginBackoffStep each time,
	// for a total of about 15 s.
	maxLoginAttempts = 10
	loginBackoffStep = 300 * time.Millisecond
	// A host has probeTimeout to receive one of the UDP probes, which are sent every probeInterval. After
	// probeFallbackDelay, probes also go to the addresses that the host's name resolves to.
	probeTimeout       = time.Second
	probeInterval      = 50 * time.Millisecond
	probeFallbackDelay = 300 * time.Millisecond
	// absenceTimeout is how long a host's node may be missing from the cluster, at startup or later. It is several times
	// what a busy machine needs to join.
	absenceTimeout = 15 * time.Second
	// minSuspension is the delay of a timer from which on this machine counts as having been suspended.
	minSuspension = 5 * time.Second
	// joinPollInterval is how often the roster is checked while a host's node has not joined yet. Afterwards, the check
	// runs only every heartbeatInterval.
	joinPollInterval = 20 * time.Millisecond
)

// remoteHost is the local side of one machine named by --on, as in "weir run --on a,b". It starts a node there over ssh, and
// keeps it alive. These nodes form a temporary cluster with one node in this process, which is called the hub and is
// the only Raft voter. A remoteHost is used by a single goroutine.
type remoteHost struct {
	fleet       *Fleet // all hosts of this command, and their hub
	name        string // the destination argument of ssh
	cpus        int    // the number before the name, or 0
	id          topology.NodeID
	config      hostConfig
	session     *sshSession
	admitted    bool // the node has been in the roster at some point
	isReconnect bool // an earlier session of this host has failed
	isUnusable  bool // there is no binary for the host's platform
}

// run starts a node on the host, and keeps it alive until ctx is canceled or the node is lost:
//
//  1. Log in, and upload the weir binary if the host has not cached it.
//  2. Look for an address at which the host receives UDP packets from this machine.
//  3. Send the node its configuration, with which it joins the hub.
//  4. Send heartbeats, and serve the tunnel.
//
// The returned error says why the node stopped or never started.
func (h *remoteHost) run(ctx context.Context) error {
	h.config = loadHostConfig(ctx, h.name)
	m, err := h.login(ctx)
	if err != nil {
		return err
	}
	defer h.session.close()
	binary := h.fleet.binary
	if m.kind == kindPlatform {
		if binary, err = h.fleet.otherBinaries.find(m.text); err != nil {
			h.isUnusable = true
			return err
		}
		_, _ = io.WriteString(h.session.stdin, binary.renderInstallScript()) // If this fails, the next read reports why.
		if m, err = h.awaitMessage(ctx, loginTimeout, "its shell has not responded"); err != nil {
			return err
		}
	}
	if m.kind == kindNeedBinary {
		_, _ = io.Copy(h.session.stdin, io.NewSectionReader(binary.file, 0, binary.size)) // If this fails, the next read reports why.
		if m, err = h.awaitMessage(ctx, loginTimeout, "the copy of this program is not complete"); err != nil {
			return err
		}
	}
	var announced portMessage
	if err := m.decode(kindPort, &announced); err != nil {
		return err
	}
	probeAck, err := h.probeUDP(ctx, announced)
	if err != nil {
		return err
	}
	if !probeAck.To.IsValid() { // The hub needs the tunnel, but other hosts may reach the announced address.
		probeAck.To = netip.AddrPortFrom(cmp.Or(announced.Addr, loopback), announced.Port)
	}
	// The first host starts the hub, which advertises the local address that leads to this host.
	if err := h.fleet.ensureHub(ctx, probeAck.To); err != nil {
		return err
	}
	cfg := h.fleet.cfg
	// The node advertises the address at which the probe arrived (To). It reaches the hub via the probe's source address
	// (From).
	s := nodeSetup{
		ID: h.id, Secret: cfg.Secret, Addr: probeAck.To, Hub: cmp.Or(probeAck.From, h.fleet.hubAddr),
		Memory: cfg.Memory, CPUs: h.cpus, LogLevel: cfg.LogLevel,
	}
	// If the host is this machine, other hosts could not reach its node at a loopback address. The node then advertises the
	// hub's IP address, with its own port.
	if probeAck.To.Addr().IsLoopback() {
		s.Addr, s.Hub = netip.AddrPortFrom(h.fleet.hubAddr.Addr(), announced.Port), h.fleet.hubAddr
	}
	_ = json.NewEncoder(h.session.stdin).Encode(s) // If this fails, the next read reports why.
	var writers sync.WaitGroup
	defer writers.Wait()
	defer h.session.cancel() // closes stdin, which ends blocked writes
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	writers.Go(func() { h.fleet.hub.ServeTunnel(ctx, h.id, "", h.session.tunnel) })
	writers.Go(func() { h.sendHeartbeats(ctx) })
	return h.watchNode(ctx)
}

// login opens the ssh session, runs the install script, and returns the host's first message. It retries while the
// server drops connections because of too many logins.
func (h *remoteHost) login(ctx context.Context) (m hostMessage, err error) {
	const timeoutMsg = "ssh has not logged in"
	logins := h.fleet.loginLimiter(cmp.Or(h.config.firstHop(), h.name))
	if logins.Acquire(ctx, 1) != nil {
		return m, fmt.Errorf("%s yet", timeoutMsg)
	}
	defer logins.Release(1)
	flags := h.config.sshFlags()
	if h.isReconnect { // Nobody expects a prompt in the middle of a run.
		flags = append(flags, "-o", "BatchMode=yes")
	}
	for attempt := 1; ; attempt++ {
		if h.session, err = startSession(ctx, h.name, flags, h.fleet.cfg.Log); err != nil {
			return m, err
		}
		_, _ = io.WriteString(h.session.stdin, h.fleet.binary.renderInstallScript()) // If this fails, the next read reports why.
		if m, err = h.awaitMessage(ctx, loginTimeout+h.config.connectTimeout(), timeoutMsg); err == nil {
			return m, nil
		}
		h.session.close()
		pause := time.Duration(attempt)*loginBackoffStep + rand.N(loginBackoffStep)
		// Retry only if the server dropped the connection before the login.
		if !h.session.loginDropped || h.session.wasRejected || h.session.gotMessage.Load() || attempt == maxLoginAttempts || wait.Sleep(ctx, pause) != nil {
			return m, err
		}
	}
}

// awaitMessage returns the host's next message. If none arrives in time, the error starts with timeoutMsg.
func (h *remoteHost) awaitMessage(ctx context.Context, timeout time.Duration, timeoutMsg string) (hostMessage, error) {
	m, err := h.session.nextMessage(ctx, timeout)
	switch {
	case ctx.Err() != nil:
		return m, fmt.Errorf("%s yet", timeoutMsg)
	case errors.Is(err, errNoMessage):
		return m, fmt.Errorf("%s after %v", timeoutMsg, timeout)
	}
	return m, err
}

// probeUDP sends packets from the hub's port until the host confirms over ssh that it has received one. The probes also
// open the return path through a NAT or a stateful firewall. The first address tried is the one at which the host
// accepted the ssh connection. For a host behind a NAT that address is private, so probeUDP then also tries the host
// name from the ssh configuration. If no probe arrives, the result is the zero value.
func (h *remoteHost) probeUDP(ctx context.Context, announced portMessage) (probeAck probeAckMessage, err error) {
	var addrs []netip.Addr
	if announced.Addr.IsValid() {
		addrs = append(addrs, announced.Addr)
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	resolved := make(chan []netip.Addr, 1)                  // buffered, because probeUDP may have returned
	delay := probeFallbackDelay * time.Duration(len(addrs)) // zero if there is no address to try first
	lookupTimer := time.AfterFunc(delay, func() { resolved <- h.config.lookupAddrs(ctx) })
	defer lookupTimer.Stop()
	for ctx.Err() == nil {
		select {
		case more := <-resolved:
			addrs = slices.Compact(append(addrs, more...))
		default:
		}
		for _, addr := range addrs {
			to := netip.AddrPortFrom(addr, announced.Port)
			// A probe consists of a token that the host has chosen, and of the destination address.
			_, _ = h.fleet.conn.WriteToUDPAddrPort([]byte(announced.Token+to.String()), to) // A failure counts as a lost probe.
		}
		if m, err := h.session.nextMessage(ctx, probeInterval); err == nil {
			return probeAck, m.decode(kindProbeAck, &probeAck)
		} else if !errors.Is(err, errNoMessage) && ctx.Err() == nil {
			return probeAck, err
		}
	}
	return probeAck, nil
}

// sendHeartbeats writes a newline to the host periodically until ctx is done, because the node there exits without them.
func (h *remoteHost) sendHeartbeats(ctx context.Context) {
	for wait.Sleep(ctx, heartbeatInterval) == nil {
		_, _ = io.WriteString(h.session.stdin, "\n") // If this fails, the next read reports why.
	}
}

// watchNode blocks for as long as the host's node is in the roster or may still join, and returns why it is gone.
func (h *remoteHost) watchNode(ctx context.Context) error {
	var suspendedFor time.Duration
	var resumedAt time.Time
	for seenAt, checkedAt, interval := time.Now(), time.Now(), joinPollInterval; ; {
		if slices.Contains(h.fleet.hub.View().Roster, h.id) {
			if seenAt, interval = time.Now(), heartbeatInterval; !h.admitted {
				h.fleet.markJoined(h)
			}
		}
		_, err := h.session.nextMessage(ctx, interval)
		now := time.Now()
		// Round(0) selects the wall clock, because the monotonic one stands still while a machine sleeps.
		if gap := now.Round(0).Sub(checkedAt); gap > interval+minSuspension {
			suspendedFor, resumedAt, seenAt = gap, now, now
		}
		checkedAt = now
		sessionEnded := err != nil && !errors.Is(err, errNoMessage) && ctx.Err() == nil
		switch {
		case sessionEnded:
		case ctx.Err() == nil && now.Sub(seenAt) <= absenceTimeout:
			continue
		case h.admitted:
			err = errors.New("its node no longer responds")
		default:
			err = errors.New("its node has not joined")
		}
		if now.Sub(resumedAt) < 2*absenceTimeout {
			return fmt.Errorf("this run was suspended for about %v, and %w", suspendedFor.Round(time.Second), err)
		}
		return err
	}
}
