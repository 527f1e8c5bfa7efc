package api

// ShippedCodePrefix begins the version of code that was shipped. That version covers all shipped files, so it never equals the
// version of a node's own copy.
const ShippedCodePrefix = "shipped-"

// RoleCode lists the versions of the code that the nodes of a role run.
type RoleCode struct {
	Role     string        `json:"role"`
	Versions []CodeVersion `json:"versions" doc:"more than one if the nodes differ"`
	Text     string        `json:"text,omitempty" doc:"if the nodes differ, a sentence that says so"`
}

// CodeVersion is one version of a role's code.
type CodeVersion struct {
	Version string   `json:"version" doc:"a hash of the role's command and of its files"`
	Nodes   []string `json:"nodes"`
}
