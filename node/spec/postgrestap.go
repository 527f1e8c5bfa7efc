package spec

// PostgresTap has the settings of the key postgres.
type PostgresTap struct{}

func (d *decoder) postgresTap(n yamlNode) (*PostgresTap, error) { return nil, d.notYet(n, "postgres") }

func postgresTapSchema() schema { return textValue }

func (t *PostgresTap) endless() bool { return t != nil }
