package api

// Quiescence says whether a paused pipeline or role has finished its records.
type Quiescence struct {
	Idle   bool   `json:"idle" doc:"all nodes have answered, and nothing is in flight"`
	Reason string `json:"reason,omitempty" doc:"why it is not idle"`
}
