package gossip

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

func testTransport(t *testing.T) *memberlistTransport {
	return newTransport(&testEndpoint{network: newTestNetwork(t)}, testCipher(t, 1), netip.MustParseAddrPort("10.0.0.1:7411"))
}

func TestStreamsAreBounded(t *testing.T) {
	t.Run("bytes", func(t *testing.T) {
		tr := testTransport(t)
		ours, theirs := net.Pipe()
		s := tr.trackStream(ours)
		go func() {
			defer theirs.Close()
			for b := make([]byte, 1<<16); ; {
				if _, err := theirs.Write(b); err != nil {
					return
				}
			}
		}()
		n, err := io.Copy(io.Discard, s)
		if n != maxStreamBytes || !errors.Is(err, errStreamTooLong) {
			t.Errorf("read %d bytes, %v; want %d and %v", n, err, maxStreamBytes, errStreamTooLong)
		}
		s.Close()
	})
	t.Run("compressed", func(t *testing.T) {
		tr := testTransport(t)
		ours, theirs := net.Pipe()
		s := tr.trackStream(ours)
		go theirs.Write([]byte{msgTypeCompress, 1, 2})
		if _, err := s.Read(make([]byte, 10)); !errors.Is(err, errCompressed) {
			t.Errorf("read: %v, want %v", err, errCompressed)
		}
	})
	t.Run("at once", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			tr := testTransport(t)
			served := make(chan net.Conn)
			handle := func() net.Conn {
				ours, theirs := net.Pipe()
				go tr.handleStream(theirs)
				go func() {
					select {
					case c := <-tr.streams:
						served <- c
					case <-time.After(2 * streamTimeout):
					}
				}()
				return ours
			}
			var open []net.Conn
			for range maxInboundStreams {
				handle()
				open = append(open, <-served)
			}
			waiting := handle()
			synctest.Wait()
			select {
			case <-served:
				t.Fatal("one stream too many is served")
			default:
			}
			open[0].Close()
			(<-served).Close()
			waiting.Close()

			synctest.Wait()
			for len(tr.inboundSem) < maxInboundStreams {
				handle()
				<-served
			}
			late := handle()
			if _, err := late.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("a stream that waited too long reads %v, want EOF", err)
			}
			time.Sleep(3 * streamTimeout)
			tr.close()
		})
	})
}

func TestPacketsAreDroppedWhenQueueIsFull(t *testing.T) {
	tr := testTransport(t)
	p := testCipher(t, 1).encrypt([]byte{0})
	for range maxQueuedPackets + 10 {
		tr.handlePacket(p, nil)
	}
	if got := len(tr.packets); got != maxQueuedPackets {
		t.Errorf("%d packets wait, want %d", got, maxQueuedPackets)
	}
}

func TestPacketsDuringSecretRotation(t *testing.T) {
	g := &Gossip{transport: testTransport(t)}
	old, next := bytes.Repeat([]byte{1}, secretBytes), bytes.Repeat([]byte{2}, secretBytes)
	for _, tt := range []struct {
		secrets [][]byte
		taken   []byte
	}{{[][]byte{old}, []byte{1}}, {[][]byte{old, next}, []byte{1, 2}}, {[][]byte{next}, []byte{2}}} {
		if err := g.SetSecrets(tt.secrets); err != nil {
			t.Fatal(err)
		}
		var taken []byte
		for _, secret := range []byte{1, 2, 3} {
			if g.HandlePacket(testCipher(t, secret).encrypt([]byte{secret}), nil); len(g.transport.packets) > 0 {
				taken = append(taken, (<-g.transport.packets).Buf...)
			}
		}
		if !bytes.Equal(taken, tt.taken) {
			t.Errorf("packets of the secrets %v are taken, want %v", taken, tt.taken)
		}
	}
}
