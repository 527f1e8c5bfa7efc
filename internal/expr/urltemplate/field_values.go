package urltemplate

import "weir/internal/base/fieldpath"

// FieldValues returns the values that Expand puts into the URL for a record, in order. It fails if Expand does.
func (t *Template) FieldValues(record []byte) (values [][]byte, err error) {
	if _, err := t.Expand(record); err != nil {
		return nil, err
	}
	for _, field := range t.fields {
		values = append(values, fieldpath.AppendUnquoted(nil, field.Find(fieldpath.TrimLine(record))))
	}
	return values, nil
}
