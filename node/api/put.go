package api

// PutTo is the request of `weir put`, which feeds the lines of the request body into a pipeline through a role with
// `tap: put`. It names that tap, and the origin of the lines.
type PutTo struct {
	Pipeline string `path:"pipeline"`
	Role     string `query:"role" doc:"the put tap, if the pipeline has several"`
	Host     string `query:"host" doc:"the machine that the lines come from, for roles that ask for it"`
	Path     string `query:"path" doc:"the file that the lines come from, for roles that ask for it"`
	Files    int    `query:"files" doc:"how many files the body is"`
	Feed
}

// Put is a progress update for a PutTo request. The last update in the response stream has the final counts.
type Put struct {
	Read    uint64 `json:"read"`     // records read from the body
	Acked   uint64 `json:"acked"`    // records acked
	Lines   uint64 `json:"lines"`    // lines in the acked records
	ReadL   uint64 `json:"lines_in"` // lines in the records read
	Letters int    `json:"letters"`  // dead letters that resulted from them; only set in the last update
	Name    string `json:"name"`     // the tap that received them, as PIPELINE/ROLE
}
