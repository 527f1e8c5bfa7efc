package api

// Audit is the result of ending a pipeline's long-running programs at the end of a run. The zero value means that those in
// mode line have printed the right number of responses, and that every function has closed.
type Audit struct {
	Pending bool   `json:"pending,omitempty"` // some output has not ended yet, so the request must be repeated
	Failure string `json:"failure,omitempty"` // why responses may have gone to the wrong records
	// CloseFailure is the error of a function's close. Its records are acked, but their results may be incomplete.
	CloseFailure string `json:"close_failure,omitempty"`
}
