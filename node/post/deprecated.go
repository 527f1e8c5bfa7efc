package post

import (
	"net/http"
	"time"
)

// Verdict classifies an HTTP response by its status code.
//
// Deprecated: Use [Outcome].
func Verdict(resp *http.Response, bodyPrefix []byte, now time.Time) error {
	return Outcome(resp, bodyPrefix, now)
}
