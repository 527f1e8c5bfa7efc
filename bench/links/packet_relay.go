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
	// ringBytes is the relay's buffer size for each direction. It allows 2.6 GB/s at a delay of 25 ms.
	ringBytes = 64 << 20
	// maxPacketBytes exceeds the largest read from a TUN device: a batch of packets that segmentation offload has left
	// unsplit, including its virtio header.
	maxPacketBytes = 65 << 10
	// relayPollInterval is how long the relay sleeps while it has packets queued. A packet may wait this long to be read,
	// and again to be delivered, in addition to the configured delay.
	relayPollInterval = 200 * time.Microsecond
)

// packetRelay emulates a network with delay and loss in user space, for kernels that have no netem. It forwards
// packets between two TUN devices.
type packetRelay struct {
	Delay time.Duration // in each direction
	Loss  float64       // fraction of packets dropped, in each direction
}

// start creates two TUN devices, one for the benchmark's sender and one for its receiver. It forwards packets between
// them in the background until the process exits.
func (r packetRelay) start() error {
	senderFD, senderErr := r.openTUN(deviceNames[0])
	receiverFD, receiverErr := r.openTUN(deviceNames[1])
	if err := errors.Join(senderErr, receiverErr); err != nil {
		return fmt.Errorf("make a TUN device: %w", err)
	}
	go func() { exitOnError(r.forward(senderFD, receiverFD)) }()
	go func() { exitOnError(r.forward(receiverFD, senderFD)) }()
	return nil
}

// openTUN creates a TUN device. Without loss, it enables segmentation offload, so that batches of packets pass through
// unsplit, which saves most of the CPU time. With loss it does not, because packets must be dropped individually.
func (r packetRelay) openTUN(name string) (fd int, err error) {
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
	const tcpOffload, udpOffload = unix.TUN_F_CSUM | unix.TUN_F_TSO4 | unix.TUN_F_TSO6, unix.TUN_F_USO4 | unix.TUN_F_USO6
	if r.Loss > 0 {
		return fd, unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM)
	}
	if unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, tcpOffload|udpOffload) == nil {
		return fd, nil
	}
	return fd, unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, tcpOffload) // Older kernels cannot offload UDP.
}

// forward moves packets in one direction until a read fails. Packets wait in a ring buffer until their delay has
// passed. Each iteration delivers the packets that are due, reads all that fit into the ring, and then sleeps.
func (r packetRelay) forward(srcFD, dstFD int) error {
	type packet struct {
		offset, size int // location in ring
		deliverAt    time.Time
	}
	var queue []packet
	ring, writeOffset, sleepTime := make([]byte, ringBytes), 0, unix.NsecToTimespec(int64(relayPollInterval))
	for {
		now := time.Now()
		for ; len(queue) > 0 && !queue[0].deliverAt.After(now); queue = queue[1:] {
			_, _ = unix.Write(dstFD, ring[queue[0].offset:][:queue[0].size]) // The write fails only while the other device is down.
		}
		now = time.Now()
		// Read while the ring has free space. queue[0] is the oldest packet. If it lies before writeOffset, the rest of the ring
		// is free, and otherwise only the gap up to it. When the ring is full, packets wait in the device's queue.
		for len(queue) == 0 || queue[0].offset < writeOffset || queue[0].offset-writeOffset > maxPacketBytes {
			// If a packet might not fit at the end of the ring, wrap around, unless the start is still occupied.
			if writeOffset+maxPacketBytes > ringBytes {
				if len(queue) > 0 && queue[0].offset == 0 {
					break
				}
				writeOffset = 0
				continue
			}
			n, err := unix.Read(srcFD, ring[writeOffset:][:maxPacketBytes])
			if err == unix.EAGAIN || err == unix.EINTR {
				break
			} else if err != nil {
				return fmt.Errorf("relay: %w", err)
			}
			if rand.Float64() >= r.Loss {
				queue, writeOffset = append(queue, packet{writeOffset, n, now.Add(r.Delay)}), writeOffset+n
			}
		}
		// Wait for the next packet or, if some are queued, for relayPollInterval. A signal may end either wait early, which is
		// harmless. Poll also returns immediately while the device is down.
		if len(queue) == 0 {
			writeOffset = 0
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(srcFD), Events: unix.POLLIN}}, -1)
		} else {
			_ = unix.Nanosleep(&sleepTime, nil)
		}
	}
}
