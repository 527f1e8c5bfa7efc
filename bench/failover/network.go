//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// clientHost is the host number of the trial's own process, whose packets are not delayed. The nodes have lower ones.
	clientHost = nodeCount
	// maxQueuedPackets is how many delayed packets of one host may be on their way.
	maxQueuedPackets = 4096
	deviceMTU        = 1500
	ipv4HeaderBytes  = 20 // The last of them is the last byte of the destination.
)

func hostIP(host int) string { return fmt.Sprintf("10.9.0.%d", host+1) }

// network routes packets between hosts, each of which is a network namespace with one TUN device. It delays them in user
// space, because not every kernel has netem. Its goroutines run until the process exits.
type network struct {
	condition condition
	devices   [clientHost + 1]atomic.Pointer[os.File]
}

type delayedPacket struct {
	data  []byte
	to    int
	dueAt time.Time
}

func newNetwork(c condition) (*network, error) {
	n := &network{condition: c}
	return n, n.attach(clientHost)
}

// startNode starts cmd on a new host.
func (n *network) startNode(host int, cmd *exec.Cmd) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that no other goroutine runs in the new namespace
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			err = n.attach(host)
		}
		if err == nil {
			err = cmd.Start()
		}
		done <- err
	}()
	return <-done
}

// attach connects the namespace of the calling thread to the network.
func (n *network) attach(host int) error {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("open /dev/net/tun: %w", err)
	}
	request, _ := unix.NewIfreq("wan") // fails only for a long name
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return fmt.Errorf("create a TUN device: %w", err)
	}
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader("link set lo up\nlink set wan up\naddr add " + hostIP(host) + "/24 dev wan\n")
	if out, err := ip.CombinedOutput(); err != nil {
		return fmt.Errorf("configure a TUN device: %w: %s", err, out)
	}
	n.devices[host].Store(os.NewFile(uintptr(fd), "wan"))
	go n.route(host)
	return nil
}

// route forwards the packets that a host sends.
func (n *network) route(from int) {
	delayed := make(chan delayedPacket, maxQueuedPackets)
	defer close(delayed)
	go func() {
		for p := range delayed {
			time.Sleep(time.Until(p.dueAt))
			n.deliver(p.data, p.to)
		}
	}()
	buf := make([]byte, deviceMTU)
	for {
		size, err := n.devices[from].Load().Read(buf)
		if err != nil {
			return
		}
		isIPv4, to := size >= ipv4HeaderBytes && buf[0]>>4 == 4, int(buf[ipv4HeaderBytes-1])-1
		switch isBetweenNodes := from != clientHost && to != clientHost; {
		case !isIPv4 || to < 0 || to > clientHost:
		case isBetweenNodes && (n.condition.isSlow(from) || n.condition.isSlow(to)):
			delayed <- delayedPacket{bytes.Clone(buf[:size]), to, time.Now().Add(n.condition.RoundTrip / 2)}
		default:
			n.deliver(buf[:size], to)
		}
	}
}

func (n *network) deliver(packet []byte, to int) {
	if device := n.devices[to].Load(); device != nil {
		_, _ = device.Write(packet) // A failure is a lost packet.
	}
}
