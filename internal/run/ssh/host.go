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
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// loginWait is how long ssh and the login shell may take, and then the start of the program. A person may have to type a password.
	loginWait = time.Minute
	// loginsMax is how many logins pass through one server at once. By default sshd drops connections from 10 on (MaxStartups).
	loginsMax = 8
	// A dropped login has loginAttempts, with pauses that grow by loginPause: some 15 s in all.
	loginAttempts = 10
	loginPause    = 300 * time.Millisecond
	// probeWait is how long a host may take to hear a probe, of which one goes out every probeEvery. After probeOther the host's name is
	// tried too.
	probeWait  = 5 * time.Second
	probeEvery = 50 * time.Millisecond
	probeOther = 300 * time.Millisecond
	// absentMax is how long a node may be outside the cluster, at its start or later: several times what a busy machine needs to join.
	absentMax = 15 * time.Second
	// admitEvery is how often the hub is asked whether it has admitted a new node. Later it is asked with each heartbeat.
	admitEvery = 20 * time.Millisecond
)

// host is one machine of a fleet. One goroutine uses it.
type host struct {
	fleet    *Fleet
	name     string // as ssh takes it
	id       topology.NodeID
	settings settings
	ssh      *session
	admitted bool // its node has been in the cluster
}

// run keeps a node on the host until ctx is done, and returns why there is none any more, or none yet.
func (h *host) run(ctx context.Context) error {
	h.settings = settingsOf(ctx, h.name)
	m, err := h.login(ctx)
	if err != nil {
		return err
	}
	defer h.ssh.close()
	if p := h.fleet.program; m.kind == kindNeed {
		_, _ = io.Copy(h.ssh.stdin, io.NewSectionReader(p.file, 0, p.bytes)) // The session tells why it has ended.
		if m, err = h.await(ctx, loginWait, "the copy of this program is not complete"); err != nil {
			return err
		}
	}
	var hello portMessage
	if err := m.decode(kindPort, &hello); err != nil {
		return err
	}
	heard, err := h.probe(ctx, hello)
	if err != nil {
		return err
	}
	if err := h.fleet.reach(ctx, heard.To); err != nil {
		return err
	}
	cfg := h.fleet.cfg
	s := setup{
		ID: h.id, Secret: cfg.Secret, Addr: heard.To, Hub: h.fleet.addr, Via: heard.From,
		Memory: cfg.Memory, LogLevel: cfg.LogLevel,
	}
	if heard.To.Addr().IsLoopback() { // the host is this machine, which other hosts know by the hub's address
		s.Addr, s.Via = netip.AddrPortFrom(s.Hub.Addr(), hello.Port), s.Hub
	}
	_ = json.NewEncoder(h.ssh.stdin).Encode(s) // the session tells why it has ended
	return h.watch(ctx)
}

// login opens the session, has the host look for this program, and returns its answer. It retries while the server drops connections.
func (h *host) login(ctx context.Context) (m message, err error) {
	const late = "ssh has not logged in"
	logins := h.fleet.loginsAt(cmp.Or(h.settings.firstHop(), h.name))
	if logins.Acquire(ctx, 1) != nil {
		return m, fmt.Errorf("%s yet", late)
	}
	defer logins.Release(1)
	for attempt := 1; ; attempt++ {
		if h.ssh, err = login(ctx, h.name, h.settings.options(), h.fleet.cfg.Log); err != nil {
			return m, err
		}
		_, _ = io.WriteString(h.ssh.stdin, h.fleet.program.script()) // The session tells why it has ended.
		if m, err = h.await(ctx, loginWait+h.settings.connectWait(), late); err == nil {
			return m, nil
		}
		h.ssh.close()
		pause := time.Duration(attempt)*loginPause + rand.N(loginPause)
		if !h.ssh.dropped || h.ssh.began.Load() || attempt == loginAttempts || wait.Sleep(ctx, pause) != nil {
			return m, err
		}
	}
}

// await returns the host's next message. late says what is wrong if none comes.
func (h *host) await(ctx context.Context, most time.Duration, late string) (message, error) {
	m, err := h.ssh.next(ctx, most)
	switch {
	case ctx.Err() != nil:
		return m, fmt.Errorf("%s yet", late)
	case errors.Is(err, errQuiet):
		return m, fmt.Errorf("%s after %v", late, most)
	}
	return m, err
}

// probe sends packets from the hub's port until the host has heard one. This also opens the way back through a NAT or a stateful
// firewall. It tries the address that ssh came to. A host behind a NAT has another, so it then tries what ssh's configuration calls it.
func (h *host) probe(ctx context.Context, hello portMessage) (heard heardMessage, err error) {
	var addrs []netip.Addr
	if hello.Addr.IsValid() {
		addrs = append(addrs, hello.Addr)
	}
	ctx, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()
	named := make(chan []netip.Addr, 1) // length 1: nobody may wait any more
	pause := probeOther * time.Duration(len(addrs))
	asking := time.AfterFunc(pause, func() { named <- h.settings.addrs(ctx) }) // ended by cancel
	defer asking.Stop()
	for ctx.Err() == nil {
		select {
		case more := <-named:
			addrs = slices.Compact(append(addrs, more...))
		default:
		}
		for _, addr := range addrs {
			to := netip.AddrPortFrom(addr, hello.Port)
			_, _ = h.fleet.conn.WriteToUDPAddrPort([]byte(hello.Token+to.String()), to) // the host does not hear it
		}
		if m, err := h.ssh.next(ctx, probeEvery); err == nil {
			return heard, m.decode(kindHeard, &heard)
		} else if !errors.Is(err, errQuiet) && ctx.Err() == nil {
			return heard, err
		}
	}
	if len(addrs) == 0 {
		return heard, errors.New("its address is unknown, so UDP cannot reach it")
	}
	return heard, fmt.Errorf("UDP from this machine does not reach it at %s: open the firewalls between them",
		netip.AddrPortFrom(addrs[0], hello.Port))
}

// watch sends heartbeats for as long as the node is in the cluster, or may get there.
func (h *host) watch(ctx context.Context) error {
	for seen, every := time.Now(), admitEvery; ; {
		if slices.Contains(h.fleet.hub.View().Roster, h.id) {
			if seen, every = time.Now(), beatEvery; !h.admitted {
				h.fleet.admitted(h)
			}
		}
		_, _ = io.WriteString(h.ssh.stdin, "\n") // the session tells why it has ended
		_, err := h.ssh.next(ctx, every)
		switch over := ctx.Err() != nil || time.Since(seen) > absentMax; {
		case err != nil && !errors.Is(err, errQuiet) && ctx.Err() == nil:
			return err
		case over && h.admitted:
			return errors.New("its node no longer answers by UDP")
		case over:
			return errors.New("its node has not joined: check that UDP from there reaches this machine")
		}
	}
}
