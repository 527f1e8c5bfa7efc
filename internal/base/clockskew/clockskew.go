// Package clockskew recognizes wrong clocks.
package clockskew

import "time"

// tolerance is how far two clocks may differ. It is far more than a message takes between them.
const tolerance = time.Minute

// InFuture reports whether a past event has a time, in Unix milliseconds, that only a wrong clock explains.
func InFuture(eventMS int64) bool { return time.Until(time.UnixMilli(eventMS)) > tolerance }
