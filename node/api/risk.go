package api

// Risk is a single point of failure: a machine or zone whose loss alone would cost the quorum or stop some roles.
// Exactly one of Machine and Zone is set.
type Risk struct {
	Machine string   `json:"machine,omitempty"`
	Zone    string   `json:"zone,omitempty"`
	Quorum  bool     `json:"quorum,omitempty" doc:"the voters that remain would not be a majority"`
	Roles   []string `json:"roles,omitempty" doc:"those that run nowhere else, as pipeline/role"`
}
