package link

import (
	"errors"
	"fmt"
	"time"

	"weir/stream/wire"
)

// A sender opens a link with a HELLO frame, which names the edge and offers a range of protocol versions. The receiver
// responds with HELLO-OK, which has the version and the first credit, or rejects the link with HELLO-ERR.
const (
	// MinVersion and MaxVersion are the oldest and the newest protocol version that this release speaks.
	MinVersion = wire.Version
	MaxVersion = wire.VersionDocuments
	// HelloTimeout is how long either end waits for the other's first frame.
	HelloTimeout = 5 * time.Second
)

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

// CheckVersions returns an error if the sender offers no version that this release speaks.
func CheckVersions(h wire.Hello) error {
	if h.Min > MaxVersion || h.Max < MinVersion {
		return fmt.Errorf("this node speaks versions %d to %d of the link protocol, not %d to %d",
			MinVersion, MaxVersion, h.Min, h.Max)
	}
	return nil
}

// CommonVersion returns the newest version that both ends speak.
func CommonVersion(h wire.Hello) uint64 { return min(h.Max, MaxVersion) }

// ParseResponse decodes and validates the receiver's first frame. rejection is nil if the link is accepted.
func ParseResponse(t wire.Type, body []byte) (ok wire.HelloOK, rejection *wire.HelloErr, err error) {
	switch t {
	case wire.TypeHelloOK:
		ok, err = wire.ParseHelloOK(body)
		isInRange := MinVersion <= ok.Version && ok.Version <= MaxVersion && ok.Limit <= MaxOutstandingCredit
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
