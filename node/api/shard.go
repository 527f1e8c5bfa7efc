package api

// Shard describes one partition of a role's state, and the nodes that hold its replicas.
type Shard struct {
	Role      string `json:"role"`
	Number    int    `json:"number"`
	Partition string `json:"partition" doc:"the name of its output among the taps"`
	Owner     string `json:"owner,omitempty" doc:"the node that gets its records; absent until it is placed"`
	Backup    string `json:"backup,omitempty" doc:"the node that can take over"`
	Candidate string `json:"candidate,omitempty" doc:"a node that is getting a copy"`
	Copies    int    `json:"copies" doc:"how many of owner and backup are in the cluster now"`
}
