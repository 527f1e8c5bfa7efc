package connector

import (
	"fmt"

	"weir/stream"
)

// Feed says where the taps upstream of a sink begin when weir has no positions for them.
type Feed struct {
	Continues bool // One may continue from a position that it has committed outside weir.
	Restarts  bool // One gives all of its input again.
}

// Counted says what the whole roles downstream of a tap keep of its lines. Roles with periods do not count.
type Counted struct {
	By      string // One such role; "" = there is none.
	ForEver bool   // It keeps them after its result too, since the next result replaces that one.
}

// Twice returns the error of a tap whose input would start over.
func (c Counted) Twice(why string) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s, and role %s would count lines twice: "+
		"start over with another --data-dir, or with weir remove on a cluster", why, c.By)}
}
