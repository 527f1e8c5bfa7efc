package api

// Cluster is the response to bootstrapping a new cluster.
type Cluster struct {
	Node    string `json:"node"`    // the node that created the cluster
	Cluster string `json:"cluster"` // name of the cluster, derived from its secret
	Log     string `json:"log"`     // ID of its Raft log, chosen randomly at creation
}

// Recover is the request to start a new Raft log after the quorum has been lost permanently. To confirm it, the user
// must type the cluster's name, also called its ID, which is sent in Cluster. If Cluster is empty, the request is a dry
// run that only lists the surviving nodes.
type Recover struct {
	Cluster string `query:"cluster" required:"true" doc:"the id of the cluster, as the user has typed it"`
}

// Recovery is the response to Recover. It describes what remains of a cluster that has lost its quorum.
type Recovery struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`  // the node on which the new log starts
	Done    bool   `json:"done"`  // false for a dry run
	Nodes   []Left `json:"nodes"` // the status of each node

	Notes []string `json:"notes,omitempty"` // warnings about data that may be missing after the recovery
}

// Left describes what is left of one node after the loss of the quorum: whether the node has survived, and how recent
// its state is.
type Left struct {
	ID        string `json:"id"`
	Responded bool   `json:"answers"` // the node responded
	Voter     bool   `json:"voter"`
	VoteLost  bool   `json:"vote_lost,omitempty"` // the node responded, but has restarted without its Raft state
	AgeMS     int64  `json:"age_ms"`              // time since its last contact with a leader; negative if none since it started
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
	// Node is the ID of the node to drain. The value "-" stands for the node that receives the request.
	Node string `path:"node" doc:"- is the node that is asked"`
	// Force drains the node even if the cluster has no quorum, and so cannot move the node's vote or roles to another node.
	Force bool `query:"force" doc:"also where no majority of the voters is there to replace the node"`
}

// Drained is the response to Drain. The node has started to drain, and Notes warns about the consequences.
type Drained struct {
	Node  string   `json:"node"`
	Self  bool     `json:"self,omitempty"` // the draining node is the one that received the request
	Notes []string `json:"notes,omitempty"`
}

// Ending reports that a draining node is still shutting down. A client that waits for the node to exit requests
// GET /v1/nodes/{node}/end, and receives a stream of these messages as heartbeats for as long as the node runs.
type Ending struct {
	Failure string `json:"failure,omitempty" doc:"what has gone wrong in its drain"`
}
