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

	"weir/internal/benchharness"
)

// path is the network between the sender and the receiver. It has either a delay or a rate.
type path struct {
	delay time.Duration // each way
	loss  float64       // the share of the packets that are dropped, each way
	bits  float64       // per second
}

var (
	loopback = path{}
	distant  = path{delay: 25 * time.Millisecond}
	lossy    = path{delay: 25 * time.Millisecond, loss: 0.001}
	slow     = path{bits: 100e6}
)

// queuePackets is the length of the queues of a path with delay. They must never be full. Linux allows a device 32,767.
const queuePackets = 32_000

// devices are the network devices of the sender and of the receiver.
var devices = [2]string{"near", "far"}

// ends are where the sender and the receiver run.
type ends struct {
	namespaces [2]string // "" = that of this process
	hosts      [2]string
	relay      *process // nil if the kernel makes the path
}

// open makes the path. The caller closes the ends, even after an error.
func (p path) open(ctx context.Context) (e ends, err error) {
	if p == loopback {
		return ends{hosts: [2]string{"127.0.0.1", "127.0.0.1"}}, nil
	}
	e.hosts = [2]string{"10.77.0.1", "10.77.0.2"}
	for i, device := range devices {
		name := fmt.Sprintf("weir-bench-%d-%s", os.Getpid(), device)
		if err := commands("ip netns add " + name); err != nil {
			return e, err
		}
		e.namespaces[i] = name
	}
	shape := fmt.Sprintf("tbf rate %.0fbit burst 32kb latency 50ms", p.bits)
	if p.delay > 0 {
		shape = fmt.Sprintf("netem delay %dus loss %g%% limit %d", p.delay.Microseconds(), 100*p.loss, queuePackets)
	}
	near, far := e.namespaces[0], e.namespaces[1]
	if err := commands(fmt.Sprintf("ip -n %s link add near type veth peer name far netns %s", near, far)); err != nil {
		return e, err
	}
	err = e.each("tc -n NAMESPACE qdisc add dev DEVICE root " + shape)
	switch {
	case err != nil && p.delay > 0: // The kernel has no netem.
		err = e.startRelay(ctx, p)
	case err == nil && p.loss > 0: // netem would drop all packets of an offloaded batch together.
		err = e.each("ip -n NAMESPACE link set DEVICE gso_max_segs 1")
	}
	if err != nil {
		return e, err
	}
	return e, e.each("ip -n NAMESPACE address add HOST/24 dev DEVICE", "ip -n NAMESPACE link set DEVICE up", "ip -n NAMESPACE link set lo up")
}

// startRelay replaces the pair of veth devices with the two TUN devices of a relay.
func (e *ends) startRelay(ctx context.Context, p path) error {
	near := "ip -n " + e.namespaces[0]
	self, err := os.Executable()
	if err := errors.Join(err, commands(near+" link delete near")); err != nil {
		return err
	}
	r, err := start(ctx, e.namespaces[0], self, benchharness.ChildSubcommand)
	if err != nil {
		return err
	}
	e.relay = r
	if _, err := r.ask(seat{Relay: &relay{Delay: p.delay, Loss: p.loss}}); err != nil {
		return err
	}
	if err := commands(near + " link set far netns " + e.namespaces[1]); err != nil {
		return err
	}
	return e.each(fmt.Sprintf("ip -n NAMESPACE link set DEVICE txqueuelen %d", queuePackets))
}

// check returns an error if the relay was too slow to take a packet, which would be loss that the path does not have.
func (e ends) check(ctx context.Context) error {
	if e.relay == nil {
		return nil
	}
	for i, device := range devices {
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

// close removes the path.
func (e ends) close() (err error) {
	if e.relay != nil {
		e.relay.stop()
	}
	for _, name := range e.namespaces {
		if name != "" {
			err = errors.Join(err, commands("ip netns delete "+name))
		}
	}
	return err
}

// each runs commands for both ends, with the words NAMESPACE, DEVICE and HOST replaced.
func (e ends) each(lines ...string) error {
	var all []string
	for i, device := range devices {
		for _, line := range lines {
			all = append(all, strings.NewReplacer("NAMESPACE", e.namespaces[i], "DEVICE", device, "HOST", e.hosts[i]).Replace(line))
		}
	}
	return commands(all...)
}

// commands runs lines of words until one fails.
func commands(lines ...string) error {
	for _, line := range lines {
		words := strings.Fields(line)
		if out, err := exec.Command(words[0], words[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, bytes.TrimSpace(out))
		}
	}
	return nil
}
