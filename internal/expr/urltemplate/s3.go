package urltemplate

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Limits imposed by Amazon S3.
const (
	// MaxS3KeyBytes is the length of the longest key.
	MaxS3KeyBytes = 1024
	// MaxS3PutBytes is the size of the largest object that a single request can store.
	MaxS3PutBytes = 5 << 30
)

// S3Location is a parsed s3:// URL, which locates objects in an S3-compatible store. Key is not escaped, and may be a
// glob pattern or a prefix.
type S3Location struct{ Bucket, Key string }

// bucketNameSyntax matches bucket names. It also allows capitals and underscores, which occur in old Amazon buckets and on
// other S3-compatible servers.
var bucketNameSyntax = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`)

// ParseS3 parses s3://BUCKET/KEY. Everything after the slash that ends the bucket is the key, exactly as written.
// Errors never include a password from the URL.
func ParseS3(text string) (S3Location, error) {
	rest, ok := strings.CutPrefix(text, "s3://")
	bucket, key, _ := strings.Cut(rest, "/")
	switch {
	case !ok:
		return S3Location{}, errors.New("write the address as s3://BUCKET/KEY, and name a server other than Amazon's in AWS_ENDPOINT_URL")
	case strings.ContainsAny(bucket, ":@"):
		return S3Location{}, errors.New(
			"the address has only a bucket and a key: set AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the rest")
	case !bucketNameSyntax.MatchString(bucket) || strings.Contains(bucket, ".."):
		return S3Location{}, fmt.Errorf("%q is not a valid bucket name, which has 3 to 63 letters, digits, dots and hyphens", bucket)
	case !utf8.ValidString(key):
		return S3Location{}, errors.New("the key is not in UTF-8")
	}
	return S3Location{bucket, key}, nil
}

func (l S3Location) String() string { return "s3://" + l.Bucket + "/" + l.Key }
