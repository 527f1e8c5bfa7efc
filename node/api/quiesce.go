package api

// Quiescence reports whether a paused pipeline or role has finished the records that were in flight.
type Quiescence struct {
	Idle   bool   `json:"idle" doc:"all nodes have responded, and nothing is in flight"`
	Reason string `json:"reason,omitempty" doc:"why it is not idle"`
}
