package wire

import (
	"encoding/binary"
	"math"
	"time"

	"weir/internal/health"
)

// rateUnit is the resolution of a rate in VITALS.
const rateUnit = 1000

// AppendVitals appends a VITALS, by which a receiver says how its role works. It replaces the one before.
func AppendVitals(b []byte, v health.Vitals) []byte {
	return frame(b, TypeVitals, func(b []byte) []byte {
		for _, n := range []uint64{v.Passed, v.Failed, v.Streak, uint64(v.Rate * rateUnit), v.Stored,
			uint64(v.Slowest.Milliseconds()), uint64(v.Hung.Milliseconds()), bit(v.Refused), uint64(v.BlameRate * rateUnit), bit(v.Later)} {
			b = binary.AppendUvarint(b, n)
		}
		return appendBytes(b, cut(v.Reason))
	})
}

// ParseVitals reads the body of a VITALS. It ignores bytes at the end, so a later release can add fields.
func ParseVitals(body []byte) (health.Vitals, error) {
	d := decoder{b: body}
	v := health.Vitals{
		Passed: d.uvarint(), Failed: d.uvarint(), Streak: d.uvarint(), Rate: d.rate(),
		Stored: d.uvarint(), Slowest: d.milliseconds(), Hung: d.milliseconds(), Refused: d.uvarint() == 1,
		BlameRate: d.rate(), Later: d.uvarint() == 1, Reason: d.string(reasonBytesMax),
	}
	return v, d.err
}

func bit(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}

func (d *decoder) rate() float64 { return float64(min(d.uvarint(), rateUnit)) / rateUnit }

func (d *decoder) milliseconds() time.Duration {
	return time.Duration(min(d.uvarint(), math.MaxUint32)) * time.Millisecond
}

// AppendStanding appends a STANDING, by which a sender tells its verdict on the receiver. A link begins with health.Unrated.
func AppendStanding(b []byte, s health.Standing) []byte {
	return append(b, byte(TypeStanding), 0, 0, 0, 1, byte(s))
}

// ParseStanding reads the body of a STANDING.
func ParseStanding(body []byte) (health.Standing, error) {
	d := decoder{b: body}
	s := health.Standing(d.byte())
	if s > health.Ejected {
		d.fail(ErrBad)
	}
	return s, d.end()
}
