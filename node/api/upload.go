package api

// FileHashes lists the SHA-256 hashes of file contents, in hex.
type FileHashes struct {
	Hashes []string `json:"hashes"`
}

// Upload is the request that uploads the files which a pipeline ships to its nodes. The body is the bundle as
// `weir apply --ship` packs it.
type Upload struct {
	Pipeline string `path:"pipeline"`
	Feed            // the request body, which the handler reads as a stream
}

// Uploaded is the response to an Upload. It reports which nodes store the files.
type Uploaded struct {
	Bundle string   `json:"bundle"`           // hash of the bundle, by which the pipeline refers to it
	Nodes  []string `json:"nodes"`            // nodes that store the bundle
	Faults []string `json:"faults,omitempty"` // a message for each node that should store the bundle but does not
}
