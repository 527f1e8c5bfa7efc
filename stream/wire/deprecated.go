package wire

// Mark is an alias for LowWater, the frame that carries a source's low-water mark.
//
// Deprecated: Use [LowWater].
type Mark = LowWater

// TypeMark is the frame type of a Mark.
//
// Deprecated: Use [TypeLowWater].
const TypeMark = TypeLowWater

// ParseMark decodes the body of a Mark frame.
//
// Deprecated: Use [ParseLowWater].
func ParseMark(body []byte) (Mark, error) { return ParseLowWater(body) }

// Clear is an alias for TakenAck. With this frame, a sender confirms that it has seen the receiver's report of which
// records it has dequeued.
//
// Deprecated: Use [TakenAck].
type Clear = TakenAck

// TypeClear is the frame type of a Clear.
//
// Deprecated: Use [TypeTakenAck].
const TypeClear = TypeTakenAck

// ParseClear decodes the body of a Clear frame.
//
// Deprecated: Use [ParseTakenAck].
func ParseClear(body []byte) (Clear, error) { return ParseTakenAck(body) }
