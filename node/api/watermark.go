package api

// Watermark is the event-time watermark of a role that computes windows over unbounded input. Windows that end by this
// time are closed.
type Watermark struct {
	Role string `json:"role"`
	Time string `json:"time,omitempty" doc:"RFC 3339: windows that end by this time are closed; absent if none is"`
	// HeldBy is the input that holds the watermark back, and Silent means that this input has produced no line yet.
	HeldBy string `json:"held_by,omitempty" doc:"the partition or file that is furthest behind; absent if all have ended or are idle"`
	Silent bool   `json:"silent,omitempty" doc:"no line has come from there yet"`
	Late   uint64 `json:"late" doc:"late lines since the role's state began"`
	Text   string `json:"text" doc:"all that in a sentence"`
}
