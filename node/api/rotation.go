package api

// Rotate asks a cluster to change its secret.
type Rotate struct {
	Secret string `json:"secret" doc:"the new secret, 64 hex digits"`
}

// Rotation says how far the last change of the secret is. It has the names of secrets, never a secret.
type Rotation struct {
	Cluster  string   `json:"cluster" doc:"the name of the cluster, which follows from the secret in use"`
	Phase    string   `json:"phase" enum:"none,spread,drop,done"`
	To       string   `json:"to,omitempty" doc:"the name that follows from the new secret"`
	Nodes    []string `json:"nodes,omitempty" doc:"the nodes that have the new secret"`
	Waiting  []string `json:"waiting,omitempty" doc:"what the phase waits for, a sentence for each node"`
	Volatile []string `json:"volatile,omitempty" doc:"the nodes that have the new secret only in memory"`
	Down     []string `json:"down,omitempty" doc:"the nodes that are dead, and may lack the new secret"`
	Obstacle string   `json:"obstacle,omitempty" doc:"why this cluster cannot change its secret"`
}
