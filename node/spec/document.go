package spec

import (
	"weir/topology"
)

// Document says what a role does with records that are JSON objects.
type Document struct {
	Merge    bool     `json:",omitempty"` // an answer goes into the object; false: it takes the object's place
	Under    string   `json:",omitempty"` // of Merge: the field that an answer becomes; "" = an answer is an object, whose fields are added
	Requires []string `json:",omitempty"` // fields without which the program does not get the object
}

// documentKeys are the keys of a role that gets documents.
func (d *decoder) documentKeys(r *Role) keys {
	var doc Document
	return keys{
		"output": func(_, v yamlNode) error {
			word, err := d.word(v, "output", []string{"replace", "merge"})
			if doc.Merge = word == "merge"; doc.Merge {
				r.Document = &doc
			}
			return err
		},
		"under": withKey(&doc.Under, d.text),
		"requires": func(_, v yamlNode) (err error) {
			r.Document = &doc
			doc.Requires, err = items(d, v, "requires", "[url]", func(n yamlNode) (string, error) { return d.text(n, "a field") })
			return err
		},
	}
}

// fitsDocument checks the keys of a role that gets documents.
func (d *decoder) fitsDocument(what string, r Role, seen map[string]yamlNode) error {
	if n := seen["under"]; n != nil && (r.Document == nil || !r.Document.Merge) {
		return d.fail(n, "%s has under, which goes with output: merge", what)
	}
	for _, key := range []string{"output", "requires"} {
		if n := seen[key]; n != nil && r.Document != nil && (r.Mode == topology.KindWhole || r.Merge != nil) {
			return d.fail(n, "%s has %s, which goes with a program that gets one document at a time", what, key)
		}
	}
	return nil
}

// lintDocuments returns what cannot work where a role gets documents.
func (f *flow) lintDocuments(role string) (texts []string) {
	if f.Roles[role].Document != nil {
		if from := f.blocksFrom(role); from != "" {
			texts = append(texts, "gets documents, and role "+from+" cuts blocks of many lines: set records: line there")
		}
	}
	return texts
}
