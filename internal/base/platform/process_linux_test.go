//go:build linux && !portable

package platform

import (
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
)

func TestThisProcessIsFound(t *testing.T) {
	if parent := Parents()[os.Getpid()]; parent != os.Getppid() || ResidentBytes() == 0 {
		t.Errorf("its parent is %d, want %d; it has %d bytes", parent, os.Getppid(), ResidentBytes())
	}
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if holder := PortHolder(conn.LocalAddr().(*net.UDPAddr).Port); !strings.Contains(holder, " pid "+strconv.Itoa(os.Getpid())+" ") {
		t.Errorf("its port is held%s", holder)
	}
}
