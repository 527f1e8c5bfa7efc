//go:build !portable

package mux

import (
	"errors"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A packet is sent although another goroutine holds the socket's write lock. Errors are those of package net.
func TestSendDoesNotWaitForOtherWriters(t *testing.T) {
	for listen, target := range map[string]string{"127.0.0.1:0": "127.0.0.1", "[::1]:0": "::1", ":0": "127.0.0.1"} {
		t.Run(listen, func(t *testing.T) {
			udp, err := net.ListenPacket("udp", listen)
			if err != nil {
				t.Skip("no such address here: ", err)
			}
			defer udp.Close()
			c, ok := enableGRO(udp, nil).(*groConn)
			if !ok {
				t.Skip("this kernel has no UDP_GRO")
			}
			self := &net.UDPAddr{IP: net.ParseIP(target), Port: udp.LocalAddr().(*net.UDPAddr).Port}
			sent := make(chan error, 1)
			_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
			err = c.rawConn.Write(func(uintptr) bool { // runs under the write lock
				go func() {
					_, _, err := c.WriteMsgUDP([]byte("heartbeat"), nil, self)
					sent <- err
				}()
				buf := make([]byte, 100)
				if n, err := c.Read(buf); err != nil || string(buf[:n]) != "heartbeat" {
					t.Errorf("received %q, %v", buf[:n], err)
				}
				return true
			})
			if err := errors.Join(err, <-sent); err != nil {
				t.Error(err)
			}
			if _, _, err := c.WriteMsgUDP(make([]byte, 1<<16), nil, self); !errors.Is(err, unix.EMSGSIZE) {
				t.Errorf("an oversized packet: %v, want EMSGSIZE", err)
			}
		})
	}
}
