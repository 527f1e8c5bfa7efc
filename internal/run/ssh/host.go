package ssh

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"time"

	"weir/topology"
)

const (
	// loginWait is how long ssh and the login shell may take, and then the start of the program. A person may have to type a password.
	loginWait = time.Minute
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
	ssh      *session
	admitted bool // its node has been in the cluster
}

// run keeps a node on the host until ctx is done, and returns why there is none any more, or none yet.
func (h *host) run(ctx context.Context) (err error) {
	if h.ssh, err = login(ctx, h.name, h.fleet.cfg.Log); err != nil {
		return err
	}
	defer h.ssh.close()
	var hello portMessage
	if err := h.install(ctx, &hello); err != nil {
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

// install has the host run this program, and sends it if the host lacks it.
func (h *host) install(ctx context.Context, hello *portMessage) error {
	p := h.fleet.program
	_, _ = io.WriteString(h.ssh.stdin, p.script()) // the session tells why it has ended
	for late := "ssh has not logged in"; ; late = "the copy of this program is not complete" {
		m, err := h.ssh.next(ctx, loginWait)
		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("%s yet", late)
		case errors.Is(err, errQuiet):
			return fmt.Errorf("%s after %v", late, loginWait)
		case err != nil:
			return err
		case m.kind != kindNeed:
			return m.decode(kindPort, hello)
		}
		_, _ = io.Copy(h.ssh.stdin, io.NewSectionReader(p.file, 0, p.bytes)) // likewise
	}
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
	asking := time.AfterFunc(pause, func() { named <- addrsOf(ctx, h.name) }) // ended by cancel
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
