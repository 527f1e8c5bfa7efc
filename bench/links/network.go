//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"weir/internal/cli/benchharness"
)

// networkProfile describes the network between the benchmark's sender and receiver. Any profile other than loopback is
// emulated with two Linux network namespaces and traffic control. A profile has a delay, a bandwidth limit or an MTU.
type networkProfile struct {
	delay         time.Duration // in each direction
	lossRate      float64       // fraction of packets dropped, in each direction
	bitsPerSecond float64
	mtu           int // in bytes
}

var (
	loopback       = networkProfile{}
	distantNetwork = networkProfile{delay: 25 * time.Millisecond}
	lossyNetwork   = networkProfile{delay: 25 * time.Millisecond, lossRate: 0.001}
	vpnNetwork     = networkProfile{mtu: 1280}
	slowNetwork    = networkProfile{bitsPerSecond: 100e6}
)

// maxQueuedPackets is the queue length on a network with delay. The queues must never fill up, since that would add
// loss. Linux allows at most 32,767 for a device.
const maxQueuedPackets = 32_000

// deviceNames are the network devices of the sender ("near") and of the receiver ("far").
var deviceNames = [2]string{"near", "far"}

// networkEndpoints describes the two ends of a network that has been set up. Index 0 is the sender's end, and index 1
// the receiver's.
type networkEndpoints struct {
	namespaces [2]string // empty means the namespace of this process
	hosts      [2]string
	relay      *childProcess // a process that forwards the packets with delay and loss; nil if the kernel emulates those
}

// setUp creates the network. The caller must close the endpoints, even after an error.
func (p networkProfile) setUp(ctx context.Context) (e networkEndpoints, err error) {
	if p == loopback {
		return networkEndpoints{hosts: [2]string{"127.0.0.1", "127.0.0.1"}}, nil
	}
	e.hosts = [2]string{"10.77.0.1", "10.77.0.2"}
	for i, device := range deviceNames {
		name := fmt.Sprintf("weir-bench-%d-%s", os.Getpid(), device)
		if err := runCommands("ip netns add " + name); err != nil {
			return e, err
		}
		e.namespaces[i] = name
	}
	qdisc := fmt.Sprintf("tbf rate %.0fbit burst 32kb latency 50ms", p.bitsPerSecond)
	if p.delay > 0 {
		qdisc = fmt.Sprintf("netem delay %dus loss %g%% limit %d", p.delay.Microseconds(), 100*p.lossRate, maxQueuedPackets)
	}
	senderNS, receiverNS := e.namespaces[0], e.namespaces[1]
	if err := runCommands(fmt.Sprintf("ip -n %s link add near type veth peer name far netns %s", senderNS, receiverNS)); err != nil {
		return e, err
	}
	if p.mtu > 0 {
		err = errors.Join(e.runOnBothEnds(fmt.Sprintf("ip -n NAMESPACE link set DEVICE mtu %d", p.mtu)),
			runCommands(fmt.Sprintf("ip -n %s address add %s/32 dev lo", senderNS, unroutedHost)))
	} else {
		err = e.runOnBothEnds("tc -n NAMESPACE qdisc add dev DEVICE root " + qdisc)
	}
	switch {
	case err != nil && p.delay > 0: // The kernel has no netem.
		err = e.startRelay(ctx, p)
	// With segmentation offload, netem would see many packets as one and drop them together, so turn that off.
	case err == nil && p.lossRate > 0:
		err = e.runOnBothEnds("ip -n NAMESPACE link set DEVICE gso_max_segs 1")
	}
	if err != nil {
		return e, err
	}
	return e, e.runOnBothEnds("ip -n NAMESPACE address add HOST/24 dev DEVICE", "ip -n NAMESPACE link set DEVICE up", "ip -n NAMESPACE link set lo up")
}

// startRelay replaces the veth pair with two TUN devices, between which a child process forwards packets with the
// profile's delay and loss.
func (e *networkEndpoints) startRelay(ctx context.Context, p networkProfile) error {
	ipInSenderNS := "ip -n " + e.namespaces[0]
	self, err := os.Executable()
	if err := errors.Join(err, runCommands(ipInSenderNS+" link delete near")); err != nil {
		return err
	}
	r, err := startProcess(ctx, e.namespaces[0], self, benchharness.ChildSubcommand)
	if err != nil {
		return err
	}
	e.relay = r
	// Send the child its configuration, and wait for its response.
	if _, err := r.roundTrip(childConfig{Relay: &packetRelay{Delay: p.delay, Loss: p.lossRate}}); err != nil {
		return err
	}
	// The child has created both devices in the sender's namespace. Move one of them to the receiver's.
	if err := runCommands(ipInSenderNS + " link set far netns " + e.namespaces[1]); err != nil {
		return err
	}
	return e.runOnBothEnds(fmt.Sprintf("ip -n NAMESPACE link set DEVICE txqueuelen %d", maxQueuedPackets))
}

// checkRelayDrops returns an error if the relay was too slow to read some packets. Those were lost in addition to the
// profile's loss rate, so the measurement is invalid.
func (e networkEndpoints) checkRelayDrops(ctx context.Context) error {
	if e.relay == nil {
		return nil
	}
	for i, device := range deviceNames {
		out, err := exec.CommandContext(ctx, "ip", "netns", "exec", e.namespaces[i], "cat", "/sys/class/net/"+device+"/statistics/tx_dropped").Output()
		if err != nil {
			return fmt.Errorf("read how many packets the relay has missed: %w", err)
		}
		if dropped := string(bytes.TrimSpace(out)); dropped != "0" {
			return fmt.Errorf("the relay has missed %s packets, so the figures are too low", dropped)
		}
	}
	return nil
}

// close tears down the network.
func (e networkEndpoints) close() (err error) {
	if e.relay != nil {
		e.relay.stop()
	}
	for _, name := range e.namespaces {
		if name != "" {
			err = errors.Join(err, runCommands("ip netns delete "+name))
		}
	}
	return err
}

// runOnBothEnds runs commands for each end, after substituting the placeholders NAMESPACE, DEVICE and HOST.
func (e networkEndpoints) runOnBothEnds(lines ...string) error {
	var all []string
	for i, device := range deviceNames {
		for _, line := range lines {
			all = append(all, strings.NewReplacer("NAMESPACE", e.namespaces[i], "DEVICE", device, "HOST", e.hosts[i]).Replace(line))
		}
	}
	return runCommands(all...)
}

// runCommands runs command lines in order, until one fails. Each line is split at spaces, without a shell.
func runCommands(lines ...string) error {
	for _, line := range lines {
		words := strings.Fields(line)
		if out, err := exec.Command(words[0], words[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, bytes.TrimSpace(out))
		}
	}
	return nil
}
