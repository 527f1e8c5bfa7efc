package api

// Audit is the result of counting the responses of a pipeline's programs in mode line, at the end of a run. The zero value
// means that the counts are right.
type Audit struct {
	Pending bool   `json:"pending,omitempty"` // some output has not ended yet, so the request must be repeated
	Failure string `json:"failure,omitempty"` // why responses may have gone to the wrong records
}
