package window

// Times that are ahead of the present. Each origin has a vote on those of its own lines. That would not stop a wrong device which has an
// origin to itself, once the others are idle. So the lines of all origins have another vote, which bounds the watermark.

import (
	"encoding/binary"
	"fmt"

	"weir/internal/state/operator"
	"weir/internal/step/eventclock"
)

// agreement is that vote, and what has come of it.
type agreement struct {
	agreed
	vote    eventclock.SkewFilter
	changed bool // since the last save
}

// agreed is the part of an agreement that has a fixed size.
type agreed struct {
	Latest  int64 // the greatest time that counts
	Pending int64 // the greatest time that did not count, of those that the present reaches within a leap
}

// note takes the time of a line.
func (a *agreement) note(t, present, leap int64) {
	a.changed = true
	if a.vote.Accept(t, present) {
		a.Latest = max(a.Latest, t)
	} else if t-leap <= present {
		a.Pending = max(a.Pending, t)
	}
}

// load reads the agreement. Release 0.4.0 stored none, and all its times count: newest is the greatest.
func (a *agreement) load(st Store, newest int64) error {
	value, found, err := st.Get([]byte{keyVote})
	if !found {
		a.agreed = agreed{Latest: newest, Pending: never}
		return err
	}
	a.vote, err = decodeWithVote(value, &a.agreed)
	if err != nil {
		return fmt.Errorf("read the recent times: %w", err)
	}
	return nil
}

func (a *agreement) save(st Store) {
	if a.changed {
		st.Set([]byte{keyVote}, encodeWithVote(a.agreed, &a.vote))
		a.changed = false
	}
}

func encodeWithVote[T agreed | progress](fields T, vote *eventclock.SkewFilter) []byte {
	value, _ := binary.Append(nil, binary.BigEndian, fields) // Its size is fixed.
	return vote.Append(value)
}

func decodeWithVote[T agreed | progress](value []byte, fields *T) (eventclock.SkewFilter, error) {
	n, err := binary.Decode(value, binary.BigEndian, fields)
	if err != nil {
		return eventclock.SkewFilter{}, err
	}
	vote, ok := eventclock.DecodeSkewFilter(value[n:])
	if !ok {
		return vote, operator.ErrDamaged
	}
	return vote, nil
}
