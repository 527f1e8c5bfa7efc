package aggregate

// Interpreted returns the parts of the expressions that are not compiled.
func (a *Aggregate) Interpreted() []string { return a.program.Interpreted() }
