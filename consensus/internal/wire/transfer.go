package wire

import (
	"net"
	"time"
)

// StallTimeout is how long the transfer of a State may make no progress. A State can reach gigabytes, so a transfer has no
// overall timeout.
const StallTimeout = 10 * time.Second

// TransferConn wraps a connection, and extends its deadline by StallTimeout before each read and write.
type TransferConn struct {
	Conn       net.Conn
	CheckAbort func() error // if not nil, called before each read; an error aborts the transfer
}

func (t TransferConn) Read(p []byte) (int, error) {
	if t.CheckAbort != nil {
		if err := t.CheckAbort(); err != nil {
			return 0, err
		}
	}
	if err := t.Conn.SetReadDeadline(time.Now().Add(StallTimeout)); err != nil {
		return 0, err
	}
	return t.Conn.Read(p)
}

func (t TransferConn) Write(p []byte) (int, error) {
	if err := t.Conn.SetWriteDeadline(time.Now().Add(StallTimeout)); err != nil {
		return 0, err
	}
	return t.Conn.Write(p)
}
