package parse

// AppendNumber appends the text of a field as a number of JSON, by the rule of Spec.Numbers. The error names the field.
func AppendNumber(dst, text []byte, name string) ([]byte, error) {
	return appendNumber(dst, text, name)
}
