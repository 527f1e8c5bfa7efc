package api

// Cluster is the response to bootstrapping a new cluster.
type Cluster struct {
	Node    string `json:"node"`    // the node that created the cluster
	Cluster string `json:"cluster"` // name of the cluster, derived from its secret
	Log     string `json:"log"`     // ID of its Raft log, chosen randomly at creation
}

// Recover is the request to start a new Raft log after the quorum has been lost permanently. As a confirmation, Cluster
// must be the cluster's name, typed by the user. If it is empty, the request is a dry run that lists the surviving
// nodes.
type Recover struct {
	Cluster string `query:"cluster" required:"true" doc:"the id of the cluster, as the user has typed it"`
}

// Recovery is the response to Recover. It describes what remains of a cluster that has lost its quorum.
type Recovery struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"` // the node on which the new log starts
	Done    bool   `json:"done"` // false for a dry run
	Nodes   []Left `json:"nodes"`

	Notes []string `json:"notes,omitempty"` // warnings about data that may be missing after the recovery
}

// Left is the status of one node in a Recovery: whether it has survived, and how recent its state is.
type Left struct {
	ID       string `json:"id"`
	Answers  bool   `json:"answers"` // the node responded
	Voter    bool   `json:"voter"`
	VoteLost bool   `json:"vote_lost,omitempty"` // the node responded, but has restarted without its Raft state
	AgeMS    int64  `json:"age_ms"`              // time since its last contact with a leader; negative if none since it started
}

// Evict is the request to remove a dead node from the cluster permanently.
type Evict struct {
	Node string `path:"node"`
}

// Evicted is the response to Evict. Notes warns about pipelines and partitions that depended on the node.
type Evicted struct {
	Node  string   `json:"node"`
	Notes []string `json:"notes,omitempty"`
}

// Drain is the request to drain a node, which makes it finish its records in flight and leave the cluster.
type Drain struct {
	Node  string `path:"node" doc:"- is the node that is asked"`
	Force bool   `query:"force" doc:"also where no majority of the voters is there to replace the node"`
}

// Drained is the response to Drain. The node has started to drain, and Notes warns about the consequences.
type Drained struct {
	Node  string   `json:"node"`
	Self  bool     `json:"self,omitempty"` // the draining node is the one that received the request
	Notes []string `json:"notes,omitempty"`
}

// Ending is a heartbeat in the response stream of GET /v1/nodes/{node}/end, with which a client waits for a draining
// node to exit. It means that the node is still running.
type Ending struct {
	Failure string `json:"failure,omitempty" doc:"what has gone wrong in its drain"`
}
