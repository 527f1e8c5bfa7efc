package api

// Risk is a single point of failure: a machine or zone whose loss alone would cost the quorum or stop some roles.
// It may also be a pair of voters without a direct network path. Exactly one of Machine, Zone and Voters is set.
type Risk struct {
	Machine string   `json:"machine,omitempty"`
	Zone    string   `json:"zone,omitempty"`
	Quorum  bool     `json:"quorum,omitempty" doc:"the voters that remain would not be a majority"`
	Roles   []string `json:"roles,omitempty" doc:"those that run nowhere else or have no other relay, as pipeline/role"`
	Voters  []string `json:"voters,omitempty" doc:"two voters that do not reach each other directly"`
	Relay   string   `json:"relay,omitempty" doc:"the node through which these voters reach each other, if any"`
}
