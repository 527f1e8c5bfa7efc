package pipefile

import (
	"weir/internal/configkey"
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
		"output":   keys.EnumBool("merge", "replace", "merge").Bind(&doc.Merge, keys.ChangesResults, "Whether an answer replaces the document or goes into it (default: replace).").OnPresent(use),
		"under":    keys.Text.Bind(&doc.Under, keys.ChangesResults, "The field that an answer becomes, with output: merge."),
		"requires": keys.FieldNames.Bind(&doc.Requires, keys.ChangesResults, "The fields without which a document is a dead letter.").OnPresent(use),
	}
}

// fitsDocument checks the keys of a role that gets documents.
func fitsDocument(d *keys.Decoder, what string, r Role, seen map[string]keys.Node) error {
	if n := seen["under"]; n != nil && (r.Document == nil || !r.Document.Merge) {
		return d.Errorf(n, "%s has under, which goes with output: merge", what)
	}
	for _, key := range []string{"output", "requires"} {
		if n := seen[key]; n != nil && r.Document != nil && (r.Mode == topology.KindWhole || r.Merge != nil) {
			return d.Errorf(n, "%s has %s, which goes with a program that gets one document at a time", what, key)
		}
	}
	return nil
}
