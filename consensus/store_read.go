package consensus

import (
	"weir/consensus/internal/logstore"
	"weir/consensus/state"
)

// ReadState returns the State with which the stopped node of the store at path would start. It writes nothing.
func ReadState(path string) (*state.State, error) { return logstore.ReadState(path) }
