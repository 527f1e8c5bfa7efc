package spec

// S3Sink has the settings of the key s3.
type S3Sink struct{}

func (d *decoder) s3Sink(n yamlNode) (*S3Sink, error) { return nil, d.notYet(n, "s3") }

func s3SinkSchema() schema { return textValue }
