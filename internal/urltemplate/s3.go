package urltemplate

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// The limits of Amazon S3, in bytes.
const (
	// MaxS3KeyBytes is the longest key.
	MaxS3KeyBytes = 1024
	// MaxS3PutBytes is the largest object that one request can store.
	MaxS3PutBytes = 5 << 30
)

// S3Location is a place in an object store. Its key is not escaped, and may be a pattern or a prefix.
type S3Location struct{ Bucket, Key string }

// bucketName also matches the names with capitals and underscores that old buckets and other stores have.
var bucketName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`)

// ParseS3 reads s3://BUCKET/KEY. All after the bucket's slash is the key, as it is written. No error repeats a password.
func ParseS3(text string) (S3Location, error) {
	rest, ok := strings.CutPrefix(text, "s3://")
	bucket, key, _ := strings.Cut(rest, "/")
	switch {
	case !ok:
		return S3Location{}, errors.New("write the address as s3://BUCKET/KEY, and name a server other than Amazon's in AWS_ENDPOINT_URL")
	case strings.ContainsAny(bucket, ":@"):
		return S3Location{}, errors.New("the address has only a bucket and a key: set AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the rest")
	case !bucketName.MatchString(bucket) || strings.Contains(bucket, ".."):
		return S3Location{}, fmt.Errorf("%q is no name of a bucket, which has 3 to 63 letters, digits, dots and hyphens", bucket)
	case !utf8.ValidString(key):
		return S3Location{}, errors.New("the key is not in UTF-8")
	}
	return S3Location{bucket, key}, nil
}

func (a S3Location) String() string { return "s3://" + a.Bucket + "/" + a.Key }
