package wire

// Mark is a low-water mark.
//
// Deprecated: Use [LowWater].
type Mark = LowWater

// TypeMark is the type of a Mark's frame.
//
// Deprecated: Use [TypeLowWater].
const TypeMark = TypeLowWater

// ParseMark reads the body of a Mark's frame.
//
// Deprecated: Use [ParseLowWater].
func ParseMark(body []byte) (Mark, error) { return ParseLowWater(body) }

// Clear says which records the sender knows to be taken.
//
// Deprecated: Use [TakenAck].
type Clear = TakenAck

// TypeClear is the type of a Clear's frame.
//
// Deprecated: Use [TypeTakenAck].
const TypeClear = TypeTakenAck

// ParseClear reads the body of a Clear's frame.
//
// Deprecated: Use [ParseTakenAck].
func ParseClear(body []byte) (Clear, error) { return ParseTakenAck(body) }
