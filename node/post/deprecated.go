package post

import (
	"net/http"
	"time"
)

// Verdict says what an answer means by its status.
//
// Deprecated: Use [Outcome].
func Verdict(resp *http.Response, start []byte, now time.Time) error {
	return Outcome(resp, start, now)
}
