package wire

import (
	"encoding/binary"
	"math"
	"time"

	"weir/internal/failure/health"
)

// rateScale is the fixed-point scale of the failure rates in a VITALS frame, which are encoded in thousandths.
const rateScale = 1000

// AppendVitals appends a VITALS frame, with which the receiver of a link reports the health stats of its role. The
// sender compares the stats of its receivers to detect an unhealthy node. Each VITALS replaces the previous one.
func AppendVitals(b []byte, v health.Vitals) []byte {
	return appendFrame(b, TypeVitals, func(b []byte) []byte {
		// A record becomes a dead letter after a limited number of failed attempts. A failure does not count as an attempt if
		// the handler asks to be called again later. The frame's fields are, in order:
		//
		//   - Passed, Failed and Streak: the successful and the failed handler calls, and the failures since the last success.
		//   - Rate: the fraction of recent calls that failed.
		//   - Stored: the number of writes that a sink has completed.
		//   - Slowest and Hung: the duration of the sink's slowest recent write, and of its current write so far.
		//   - Refused: whether the current write was rejected, and is being retried.
		//   - BlameRate: the fraction of recent calls whose failure counted as an attempt.
		//   - Later: whether the last failed call asked to be repeated later.
		//   - Reason: why the last call or write failed.
		for _, n := range []uint64{v.Passed, v.Failed, v.Streak, uint64(v.Rate * rateScale), v.Stored,
			uint64(v.Slowest.Milliseconds()), uint64(v.Hung.Milliseconds()), boolToUint(v.Refused), uint64(v.BlameRate * rateScale), boolToUint(v.Later)} {
			b = binary.AppendUvarint(b, n)
		}
		return appendLengthPrefixed(b, truncateReason(v.Reason))
	})
}

// ParseVitals decodes the body of a VITALS frame. It ignores trailing bytes, so that a later release can add
// fields.
func ParseVitals(body []byte) (health.Vitals, error) {
	d := decoder{buf: body}
	v := health.Vitals{
		Passed: d.readUvarint(), Failed: d.readUvarint(), Streak: d.readUvarint(), Rate: d.readRate(),
		Stored: d.readUvarint(), Slowest: d.readMillis(), Hung: d.readMillis(), Refused: d.readUvarint() == 1,
		BlameRate: d.readRate(), Later: d.readUvarint() == 1, Reason: d.readString(maxReasonBytes),
	}
	return v, d.err
}

func boolToUint(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}

func (d *decoder) readRate() float64 { return float64(min(d.readUvarint(), rateScale)) / rateScale }

func (d *decoder) readMillis() time.Duration {
	return time.Duration(min(d.readUvarint(), math.MaxUint32)) * time.Millisecond
}

// AppendStanding appends a STANDING frame, with which a sender notifies a receiver of the health status that it has
// assigned to it. A link starts without a status (health.Unrated).
func AppendStanding(b []byte, s health.Standing) []byte {
	// The frame type, a 4-byte body length of 1, and the status.
	return append(b, byte(TypeStanding), 0, 0, 0, 1, byte(s))
}

// ParseStanding decodes the body of a STANDING frame.
func ParseStanding(body []byte) (health.Standing, error) {
	d := decoder{buf: body}
	s := health.Standing(d.readByte())
	if s > health.Ejected { // Ejected is the highest valid status
		d.fail(ErrBad) // The frame is malformed.
	}
	return s, d.finish()
}

// AppendPause appends a PAUSE frame, which says for how long the role's endpoint wants no requests.
func AppendPause(b []byte, pause time.Duration) []byte {
	return appendFrame(b, TypePause, func(b []byte) []byte { return binary.AppendUvarint(b, uint64(max(pause.Milliseconds(), 0))) })
}

// ParsePause decodes the body of a PAUSE frame.
func ParsePause(body []byte) (time.Duration, error) {
	d := decoder{buf: body}
	pause := d.readMillis()
	return pause, d.finish()
}

// AppendInputEnd appends an INPUT-END frame. A receiver sends it as a request, in which hasEnded is false. The sender's
// response says whether its input has ended and all its records have been tried.
func AppendInputEnd(b []byte, hasEnded bool) []byte {
	body := byte(0)
	if hasEnded {
		body = 1
	}
	return appendFrame(b, TypeInputEnd, func(b []byte) []byte { return append(b, body) })
}

// ParseInputEnd decodes the body of an INPUT-END frame.
func ParseInputEnd(body []byte) (hasEnded bool, err error) {
	if len(body) != 1 || body[0] > 1 {
		return false, ErrBad
	}
	return body[0] == 1, nil
}
