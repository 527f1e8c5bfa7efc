//go:build linux

package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// ringBytes is what the relay holds in one direction. It allows 2.6 GB/s at a delay of 25 ms.
	ringBytes = 64 << 20
	// packetBytesMax is more than an offloaded batch of packets with its virtio header.
	packetBytesMax = 65 << 10
	// relayTick is how long the relay sleeps while it holds packets. It adds up to twice as much to the delay.
	relayTick = 200 * time.Microsecond
)

// relay delays and drops the packets between two TUN devices, where the kernel has no netem.
type relay struct {
	Delay time.Duration
	Loss  float64
}

// open makes the devices, and relays between them until the process ends.
func (r relay) open() error {
	near, nearErr := r.device(devices[0])
	far, farErr := r.device(devices[1])
	if err := errors.Join(nearErr, farErr); err != nil {
		return fmt.Errorf("make a TUN device: %w", err)
	}
	go func() { fatal(r.carry(near, far)) }()
	go func() { fatal(r.carry(far, near)) }()
	return nil
}

// device makes a TUN device. On a path without loss, it passes offloaded batches of packets whole, which saves most of the CPU time.
// With loss it does not, so that each packet is dropped on its own.
func (r relay) device(name string) (fd int, err error) {
	if fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err != nil {
		return 0, err
	}
	request, err := unix.NewIfreq(name)
	if err != nil {
		return 0, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return 0, err
	}
	const tcp, udp = unix.TUN_F_CSUM | unix.TUN_F_TSO4 | unix.TUN_F_TSO6, unix.TUN_F_USO4 | unix.TUN_F_USO6
	if r.Loss > 0 {
		return fd, unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM)
	}
	if unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, tcp|udp) == nil {
		return fd, nil
	}
	return fd, unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, tcp) // Older kernels cannot offload UDP.
}

// carry moves packets one way until it cannot read.
func (r relay) carry(from, to int) error {
	type packet struct {
		at, size int // in ring
		due      time.Time
	}
	var held []packet
	ring, at, tick := make([]byte, ringBytes), 0, unix.NsecToTimespec(int64(relayTick))
	for {
		now := time.Now()
		for ; len(held) > 0 && !held[0].due.After(now); held = held[1:] {
			_, _ = unix.Write(to, ring[held[0].at:][:held[0].size]) // It fails only while the other device is down.
		}
		now = time.Now()
		// While the ring is full, packets wait in the device's queue.
		for len(held) == 0 || held[0].at < at || held[0].at-at > packetBytesMax {
			if at+packetBytesMax > ringBytes {
				if len(held) > 0 && held[0].at == 0 {
					break
				}
				at = 0
				continue
			}
			n, err := unix.Read(from, ring[at:][:packetBytesMax])
			if err == unix.EAGAIN || err == unix.EINTR {
				break
			} else if err != nil {
				return fmt.Errorf("relay: %w", err)
			}
			if rand.Float64() >= r.Loss {
				held, at = append(held, packet{at, n, now.Add(r.Delay)}), at+n
			}
		}
		// A signal may end either wait early, which does no harm. The poll also ends at once while the device is down.
		if len(held) == 0 {
			at = 0
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(from), Events: unix.POLLIN}}, -1)
		} else {
			_ = unix.Nanosleep(&tick, nil)
		}
	}
}
