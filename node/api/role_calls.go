package api

// RoleCalls counts the calls that an expensive role has made to its program or HTTP endpoint since its nodes started. A
// role is expensive if it has `remember` (which caches responses) or a rate limit, or if it takes at least 1 ms per
// line. For an endpoint without `batch`, a call is one HTTP request. Otherwise each line counts as a call.
type RoleCalls struct {
	Role     string `json:"role"`
	Made     uint64 `json:"made"`
	Repeated uint64 `json:"repeated" doc:"calls beyond the first for the same input; an upper bound after the loss of a node"`
	// Remembered counts the cache hits.
	Remembered uint64 `json:"remembered" doc:"calls that were not made, since their responses were stored"`
	// RepeatedAtMost is set if Repeated includes redelivered records, for which an earlier call may or may not have been made.
	RepeatedAtMost bool `json:"repeated_at_most,omitempty" doc:"repeated is an upper bound, since records were redelivered"`
}
