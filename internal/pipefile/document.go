package pipefile

import (
	"weir/internal/base/keys"
	"weir/node/worker"
	"weir/topology"
)

// documentKeys declares the keys of a role that gets documents.
func (r *Role) documentKeys() keys.Set {
	var doc worker.Document
	use := func() {
		if doc.Merge || doc.Requires != nil {
			r.Document = &doc
		}
	}
	return keys.Set{
		"output":   keys.Is("merge", "replace", "merge").Into(&doc.Merge, keys.Computes, "Whether an answer replaces the document or goes into it (default: replace).").Then(use),
		"under":    keys.Text.Into(&doc.Under, keys.Computes, "The field that an answer becomes, with output: merge."),
		"requires": keys.Names.Into(&doc.Requires, keys.Computes, "The fields without which a document is a dead letter.").Then(use),
	}
}

// fitsDocument checks the keys of a role that gets documents.
func fitsDocument(d *keys.Decoder, what string, r Role, seen map[string]keys.Node) error {
	if n := seen["under"]; n != nil && (r.Document == nil || !r.Document.Merge) {
		return d.Fail(n, "%s has under, which goes with output: merge", what)
	}
	for _, key := range []string{"output", "requires"} {
		if n := seen[key]; n != nil && r.Document != nil && (r.Mode == topology.KindWhole || r.Merge != nil) {
			return d.Fail(n, "%s has %s, which goes with a program that gets one document at a time", what, key)
		}
	}
	return nil
}
