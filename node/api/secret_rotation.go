package api

// Rotate is the request to rotate the cluster's secret, from which all its certificates are derived.
type Rotate struct {
	Secret string `json:"secret" doc:"the new secret, 64 hex digits"`
}

// Rotation is the progress of the most recent secret rotation. In phase "spread" the nodes receive the new secret and
// accept both, and in phase "drop" they discard the old one. A Rotation identifies each secret by the cluster name that
// is derived from it, and never contains a secret.
type Rotation struct {
	Cluster string   `json:"cluster" doc:"the name of the cluster, which follows from the secret in use"`
	Phase   string   `json:"phase" enum:"none,spread,drop,done"`
	To      string   `json:"to,omitempty" doc:"the name that follows from the new secret"`
	Nodes   []string `json:"nodes,omitempty" doc:"the nodes that have the new secret"`
	Waiting []string `json:"waiting,omitempty" doc:"what the phase waits for, a sentence for each node"`
	// Volatile lists the nodes that would lose the new secret in a restart.
	Volatile []string `json:"volatile,omitempty" doc:"the nodes that have the new secret only in memory"`
	Down     []string `json:"down,omitempty" doc:"the nodes that are dead, and may lack the new secret"`
	// Obstacle is the reason why a rotation is not possible, if there is one.
	Obstacle string `json:"obstacle,omitempty" doc:"why this cluster cannot change its secret"`
}
