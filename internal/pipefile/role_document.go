package pipefile

import (
	"weir/internal/configkey"
	"weir/node/worker"
	"weir/topology"
)

// documentKeys declares the keys of a role that treats each record as a JSON document. Such a role can require fields
// of the document, and can merge its program's response (the "answer" of the help texts) into the document instead of
// replacing it. configkey.ChangesResults marks a key whose edit changes what the role emits.
func (r *Role) documentKeys() configkey.Set {
	var doc worker.Document
	attachDocument := func() {
		if doc.Merge || doc.Requires != nil {
			r.Document = &doc
		}
	}
	return configkey.Set{
		// The key is either replace or merge, and the value merge sets doc.Merge.
		"output": configkey.EnumBool("merge", "replace", "merge").Bind(&doc.Merge, configkey.ChangesResults,
			"Whether an answer replaces the document or goes into it (default: replace).").OnPresent(attachDocument),
		"under": configkey.Text.Bind(&doc.Under, configkey.ChangesResults, "The field that an answer becomes, with output: merge."),
		"requires": configkey.FieldNames.Bind(&doc.Requires, configkey.ChangesResults,
			"The fields without which a document is a dead letter.").OnPresent(attachDocument),
	}
}

// checkDocumentKeys verifies that the document keys of a role are consistent with its other keys. subject names the
// role in errors, and keyNodes has the YAML node of each key that is present.
func checkDocumentKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	if n := keyNodes["under"]; n != nil && (r.Document == nil || !r.Document.Merge) {
		return d.Errorf(n, "%s has under, which goes with output: merge", subject)
	}
	for _, key := range []string{"output", "requires"} {
		if n := keyNodes[key]; n != nil && r.Document != nil && (r.Mode == topology.KindWhole || r.Merge != nil) {
			return d.Errorf(n, "%s has %s, which goes with a program that gets one document at a time", subject, key)
		}
	}
	return nil
}
