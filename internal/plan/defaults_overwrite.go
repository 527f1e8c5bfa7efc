package plan

import "weir/internal/pipefile"

// defaultOverwrite keeps the response of an endpoint from replacing the fields of its document.
func (p *Plan) defaultOverwrite(name string) []pipefile.Default {
	r := p.file.Roles[name]
	if r.HTTP == nil || r.Document == nil || !r.Document.Merge || r.Document.Under != "" || p.file.HasKey(name, "overwrite") {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "overwrite", Value: "false", Reason: "a service may respond with any field"}}
}
