package spec

import (
	"strings"

	"weir/internal/base/urls"
)

// S3Tap has the settings of the key s3.
type S3Tap struct {
	Patterns []string // s3://BUCKET/ and the pattern of a glob
}

// s3Tap reads a pattern or a list of them. One that ends with its bucket or a slash names all objects below.
func (d *decoder) s3Tap(n yamlNode) (*S3Tap, error) {
	patterns, err := items(d, asList(n), "s3", "['s3://bucket/logs/*.gz']", func(v yamlNode) (string, error) {
		pattern, err := d.expanded(v, "s3")
		if err != nil || d.open(pattern) {
			return pattern, err
		}
		at, err := urls.ParseS3(pattern)
		if at.Key == "" || strings.HasSuffix(at.Key, "/") {
			at.Key += "**"
		}
		if err == nil {
			err = CheckGlob(at.Key)
		}
		if err != nil {
			return "", d.fail(v, "s3: %v", err)
		}
		return at.String(), nil
	})
	return &S3Tap{patterns}, err
}

// S3Series returns the addresses of the sinks that write numbered objects, which no tap of the pipeline reads.
func (f *File) S3Series() (addresses []string) {
	for _, r := range f.Roles {
		if r.Sink != nil && r.Sink.S3 != nil && r.Sink.S3.numbered() {
			addresses = append(addresses, r.Sink.S3.Address)
		}
	}
	return addresses
}

func s3TapSchema() schema {
	return oneOrListOf(textValue).says("The objects that match a pattern, as in s3://bucket/logs/*.gz.")
}

// patterns returns those of a glob or of objects.
func (t *Tap) patterns() []string {
	if t.S3 != nil {
		return t.S3.Patterns
	}
	return t.Glob
}
