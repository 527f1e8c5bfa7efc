package api

// FileHashes are the SHA-256 of the contents of files, in hex.
type FileHashes struct {
	Hashes []string `json:"hashes"`
}

// Upload brings the files that a pipeline ships, as weir apply --ship packs them.
type Upload struct {
	Pipeline string `path:"pipeline"`
	Feed
}

// Uploaded says where the files of an Upload are kept.
type Uploaded struct {
	Bundle string   `json:"bundle"`           // their hash, for the pipeline
	Nodes  []string `json:"nodes"`            // that have them
	Faults []string `json:"faults,omitempty"` // a sentence for each node that should have them, and does not
}
