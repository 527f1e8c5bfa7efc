package consensus

import "weir/consensus/internal/logstore"

// ReadState returns the State with which the stopped node of the store at path would start. It writes nothing.
func ReadState(path string) (*State, error) { return logstore.ReadState(path) }
