package node

import "weir/stream/mux"

// ClusterOf returns the name that a cluster has under a secret.
func ClusterOf(secret []byte) string {
	name, _ := mux.ClusterID(secret) // HKDF fails only for a key of more than 8160 bytes
	return name
}
