package spec

// S3Tap has the settings of the key s3.
type S3Tap struct{}

func (d *decoder) s3Tap(n yamlNode) (*S3Tap, error) { return nil, d.notYet(n, "s3") }

func s3TapSchema() schema { return textValue }
