package link

import (
	"errors"
	"fmt"
	"time"

	"weir/stream/wire"
)

// A sender opens a link with a HELLO frame, which names the edge and offers a range of protocol versions. The receiver
// responds with HELLO-OK, which has the version and the first credit, or rejects the link with HELLO-ERR.

// HelloTimeout is how long either end waits for the other's first frame.
const HelloTimeout = 5 * time.Second

// ParseHello decodes the sender's first frame.
func ParseHello(t wire.Type, body []byte) (h wire.Hello, err error) {
	if t != wire.TypeHello {
		return h, fmt.Errorf("frame of type %d instead of hello: %w", t, wire.ErrBad)
	}
	if h, err = wire.ParseHello(body); err != nil {
		return h, fmt.Errorf("hello: %w", err)
	}
	return h, nil
}

// CheckVersions returns an error if the sender does not offer wire.Version.
func CheckVersions(h wire.Hello) error {
	if h.Min > wire.Version || h.Max < wire.Version {
		return fmt.Errorf("this node speaks version %d of the link protocol, not %d to %d", wire.Version, h.Min, h.Max)
	}
	return nil
}

// ParseResponse decodes and validates the receiver's first frame. rejection is nil if the link is accepted.
func ParseResponse(t wire.Type, body []byte) (ok wire.HelloOK, rejection *wire.HelloErr, err error) {
	switch t {
	case wire.TypeHelloOK:
		ok, err = wire.ParseHelloOK(body)
		isInRange := ok.Version == wire.Version && ok.Limit <= MaxOutstandingCredit
		if err != nil || !isInRange {
			err = fmt.Errorf("hello-ok of version %d, limit %d: %w", ok.Version, ok.Limit, errors.Join(wire.ErrBad, err))
		}
		return ok, nil, err
	case wire.TypeHelloErr:
		helloErr, err := wire.ParseHelloErr(body)
		return ok, &helloErr, err
	}
	return ok, nil, fmt.Errorf("frame of type %d instead of hello-ok: %w", t, wire.ErrBad)
}
