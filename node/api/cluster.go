package api

// Cluster is a cluster that was made.
type Cluster struct {
	Node    string `json:"node"`    // that made it
	Cluster string `json:"cluster"` // its name, which follows from the secret
	Log     string `json:"log"`     // the id of its log, drawn when it was made
}

// Recover asks the node to begin the cluster's log anew; Cluster is its name, as a person typed it. "" asks only
// what is left.
type Recover struct {
	Cluster string `query:"cluster" required:"true" doc:"the id of the cluster, as the user has typed it"`
}

// Recovery says what is left of a cluster that has lost its quorum.
type Recovery struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"` // where the log begins anew
	Done    bool   `json:"done"`
	Nodes   []Left `json:"nodes"`

	Notes []string `json:"notes,omitempty"` // what may be missing afterwards
}

// Left is a node of such a cluster.
type Left struct {
	ID       string `json:"id"`
	Answers  bool   `json:"answers"`
	Voter    bool   `json:"voter"`
	VoteLost bool   `json:"vote_lost,omitempty"` // it answers, but started again without its vote
	AgeMS    int64  `json:"age_ms"`              // since it heard of a leader; negative: not since it started
}

// Evict names the dead node that shall go for good.
type Evict struct {
	Node string `path:"node"`
}

// Evicted is a node that has gone for good, and what waits for it.
type Evicted struct {
	Node  string   `json:"node"`
	Notes []string `json:"notes,omitempty"`
}
