package api

// RoleCalls is what a costly role has asked of its program or endpoint since its nodes started. A role is costly if it has remember or a
// rate, or if it is slow. A call is a request of an endpoint without batch, and otherwise a line.
type RoleCalls struct {
	Role       string `json:"role"`
	Made       uint64 `json:"made"`
	Repeated   uint64 `json:"repeated" doc:"calls beyond the first for the same input; exact unless a node was lost, and then an upper bound"`
	Remembered uint64 `json:"remembered" doc:"calls that were not made, since their answers were stored"`
}
