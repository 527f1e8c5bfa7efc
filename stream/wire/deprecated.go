package wire

// Mark is the name that earlier releases gave to LowWater, the frame that carries a source's low-water mark.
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

// Clear is the name that earlier releases gave to TakenAck. The receiver of a link reports which records it has dequeued,
// and the sender acknowledges that report with this frame.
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
