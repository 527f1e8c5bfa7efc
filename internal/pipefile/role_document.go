package pipefile

import (
	"weir/internal/configkey"
	"weir/internal/worker/workerconfig"
	"weir/topology"
)

// documentKeys declares the YAML keys of a role that treats each record as a JSON document. Such a role can require fields
// of the document, and can merge its program's response into the document instead of replacing it. The help texts call
// the response an answer. configkey.ChangesResults marks a key whose edit changes what the role emits.
func (r *Role) documentKeys() configkey.Set {
	var doc workerconfig.Document
	var output string
	var overwrites bool
	// r.Document stays nil, so that records are treated as arbitrary text, unless a key needs them to be documents.
	enableDocumentsIfNeeded := func() {
		doc.Merge, r.OutputFiles = output == "merge", output == "files"
		if doc.Merge || doc.Requires != nil {
			r.Document = &doc
		}
	}
	return configkey.Set{
		"output": configkey.OneOf("replace", "merge", "files").Bind(&output, configkey.ChangesResults,
			"Whether a response replaces the document, goes into it, or is the files in $WEIR_OUTPUT (default: replace).").OnPresent(enableDocumentsIfNeeded),
		"under": configkey.Text.Bind(&doc.Under, configkey.ChangesResults, "The field that receives the response, with output: merge."),
		"overwrite": configkey.Bool.Bind(&overwrites, configkey.TuningOnly,
			"Whether an endpoint's response may change a field of the document, with output: merge (default: the run stops).").
			OnPresent(func() { doc.ProtectsFields = !overwrites }),
		"requires": configkey.FieldNames.Bind(&doc.Requires, configkey.ChangesResults,
			"Required fields. A document that lacks one becomes a dead letter.").OnPresent(enableDocumentsIfNeeded),
	}
}

// checkDocumentKeys verifies that the document keys of a role are consistent with its other keys. subject names the
// role in errors, and keyNodes has the YAML node of each key that is present.
func checkDocumentKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	if n := keyNodes["under"]; n != nil && (r.Document == nil || !r.Document.Merge) {
		return d.Errorf(n, "%s has under, which is valid only with output: merge", subject)
	}
	if n := keyNodes["overwrite"]; n != nil && (r.HTTP == nil || r.Document == nil || !r.Document.Merge || r.Document.Under != "") {
		return d.Errorf(n, "%s has overwrite, which is valid only for an endpoint with output: merge and without under", subject)
	}
	for _, key := range []string{"output", "requires"} {
		// r.Merge, unlike r.Document.Merge, marks a role that joins the parts of a fork.
		if n := keyNodes[key]; n != nil && r.Document != nil && (r.Mode == topology.KindWhole || r.Merge != nil) {
			return d.Errorf(n, "%s has %s, which is valid only with a program that gets one document at a time", subject, key)
		}
	}
	return nil
}
