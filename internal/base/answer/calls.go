package answer

// Calls counts the work of a program or an endpoint in the unit of its rate: requests of an endpoint without batch, and otherwise lines.
type Calls struct {
	Made       uint64 `json:"made,omitempty"`
	Repeated   uint64 `json:"repeated,omitempty"`   // These of Made followed a call that failed, or whose node was lost.
	Remembered uint64 `json:"remembered,omitempty"` // These were not made, since a Memory or a Journal had the answer.
}

// Plus returns the sum of two counts.
func (c Calls) Plus(o Calls) Calls {
	return Calls{c.Made + o.Made, c.Repeated + o.Repeated, c.Remembered + o.Remembered}
}
