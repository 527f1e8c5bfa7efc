package connector

import (
	"context"
	"fmt"
	"sync/atomic"

	"weir/stream"

	"weir/internal/record/rowtype"
)

// A DriverSlot holds the driver of a connector, the part that needs a large client library. D is the driver's interface.
//
// Such a connector has two packages. One, such as kafkaconfig, declares its keys, its traits and the slot. The other
// implements D. Code that only parses or plans pipelines thus links no client library. Package drivers fills all slots.
type DriverSlot[D any] struct {
	Kind   string // the name of the connector in a pipeline file
	driver atomic.Pointer[D]
}

// Register puts driver into the slot. It is safe to call concurrently with Driver.
func (s *DriverSlot[D]) Register(driver D) { s.driver.Store(&driver) }

// Driver returns the registered driver, or a *stream.ConfigError if there is none.
func (s *DriverSlot[D]) Driver() (none D, _ error) {
	if driver := s.driver.Load(); driver != nil {
		return *driver, nil
	}
	return none, &stream.ConfigError{Err: fmt.Errorf("this program has not registered the driver for %s", s.Kind)}
}

// ViaDriver turns a method of a driver into a function, such as a Kind.Open, that looks up the driver at each call.
func ViaDriver[D, A, B, Result any](slot *DriverSlot[D], method func(D, A, B) (Result, error)) func(A, B) (Result, error) {
	return func(a A, b B) (none Result, _ error) {
		driver, err := slot.Driver()
		if err != nil {
			return none, err
		}
		return method(driver, a, b)
	}
}

// A LookupTable is a database table that the lookup step queries by one column. Only one goroutine uses it at a time.
type LookupTable interface {
	// Select yields, as JSON, each row whose column equals one of the keys, along with the index of that key. The
	// database's own equality applies, so a row is yielded once for each key that it matches. An outage is reported as
	// a stream.Retry.
	Select(ctx context.Context, keys []string, yield func(keyIndex int, row []byte) error) error
	// Close closes the connection. A later Select reconnects.
	Close()
}

// A TypedLookupTable is a LookupTable whose rows may have typed values.
type TypedLookupTable interface {
	// RowType returns the type of the rows of the last Select, or nil.
	RowType() *rowtype.Row
}
