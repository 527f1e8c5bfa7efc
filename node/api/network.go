package api

// Network describes how the nodes of a cluster reach each other. It is the response of GET /v1/network.
type Network struct {
	Paths  []NetworkPath  `json:"paths" doc:"one for each pair of nodes that needs a path"`
	Relays []NetworkRelay `json:"relays" doc:"the nodes that have relayed packets since they started"`
}

// NetworkPath describes the path between two nodes.
type NetworkPath struct {
	Node     string  `json:"node"`
	Addr     string  `json:"addr" doc:"of node; on a direct path, as peer sees it"`
	Peer     string  `json:"peer"`
	PeerAddr string  `json:"peer_addr" doc:"of peer; on a direct path, as node sees it"`
	For      string  `json:"for" enum:"records,state,votes,leader" doc:"why the path is needed"`
	Path     string  `json:"path" enum:"direct,relayed,ssh,missing,unknown"`
	Relay    string  `json:"relay,omitempty" doc:"the node that forwards the packets"`
	RTTMS    float64 `json:"rtt_ms,omitempty" doc:"the round trip, in milliseconds"`
	Remedy   string  `json:"remedy,omitempty" doc:"what would make the path direct"`
}

// NetworkRelay counts the packets that a node has received for other nodes.
type NetworkRelay struct {
	Node      string `json:"node"`
	Forwarded uint64 `json:"forwarded"`
	Dropped   uint64 `json:"dropped" doc:"those that did not fit into its queues"`
}
