package api

// Risk is a machine or a zone whose loss alone would stop something. One of Machine and Zone is set.
type Risk struct {
	Machine string   `json:"machine,omitempty"`
	Zone    string   `json:"zone,omitempty"`
	Quorum  bool     `json:"quorum,omitempty" doc:"the voters that answer elsewhere are no majority"`
	Roles   []string `json:"roles,omitempty" doc:"those that run nowhere else, as pipeline/role"`
}
