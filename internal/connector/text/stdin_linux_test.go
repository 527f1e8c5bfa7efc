package text

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"weir/internal/connector/taptest"
)

// A socket reports a connection reset only once, and looks like a clean EOF afterwards. The tap must not lose that
// error while it fills a block.
func TestStdinKeepsAnErrorWithinABlock(t *testing.T) {
	fds := taptest.Must(syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0))
	in, peer := os.NewFile(uintptr(fds[0]), "in"), os.NewFile(uintptr(fds[1]), "peer")
	defer in.Close()
	if err := syscall.SetsockoptInt(fds[1], syscall.SOL_SOCKET, syscall.SO_SNDBUF, 128<<10); err != nil {
		t.Fatal(err)
	}
	_, _ = in.WriteString("unread, so that closing resets")
	_, _ = peer.WriteString(taptest.KilobyteLines(65))
	_ = peer.Close()
	got, _, err := taptest.ReadAll(openStdin(t, in, Config{Block: true, Workers: 1}))
	if !errors.Is(err, syscall.ECONNRESET) || string(taptest.JoinLines(got)) != taptest.KilobyteLines(65) {
		t.Errorf("%d bytes and %v, want all and a reset", len(taptest.JoinLines(got)), err)
	}
}
