package aggregate

// SumFields returns the fields of Into that add up or count values, and so outgrow the range of their input.
func (s *Spec) SumFields() (names []string) {
	for _, field := range s.Into {
		c := column{Field: field}
		if _, err := c.parseCall(); err == nil && (c.function == funcSum || c.function == funcCount || c.function == funcDistinct) {
			names = append(names, field.Name)
		}
	}
	return names
}
