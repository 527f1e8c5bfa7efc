package s3

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/s3/s3config"
)

// maxListedKeys limits how many keys ListObjects reads. S3 lists 1,000 keys per request, so that takes 200 requests
// and a few seconds.
const maxListedKeys = 200_000

// maxPublishedKeys limits the objects below the fixed part of an address whose objects are replaced. It is the limit of a tap.
const maxPublishedKeys = 1 << 20

// ListObjects implements s3config.Driver.
func (Driver) ListObjects(ctx context.Context, s *s3config.SinkSettings) (map[string]string, error) {
	// The second argument would declare that no other node writes these keys, which matters only for uploads.
	bucket, key, err := openBucket(s.Address, false)
	if err != nil {
		return nil, err
	}
	defer bucket.Client.Close()
	prefix, _, _ := strings.Cut(key, "{")
	matches := newKeyMatcher(key)
	versions := make(map[string]string)
	listed := 0
	err = bucket.listObjects(ctx, prefix, "", func(key string, o filelist.Object) bool {
		if matches(key) {
			versions[o.Path] = fmt.Sprint(o.Written.UnixMilli(), " ", o.Version) // Written is the modification time
		}
		listed++
		return listed <= maxListedKeys
	})
	if listed > maxListedKeys {
		return nil, fmt.Errorf("s3://%s/%s has more than %d objects", bucket.Name, prefix, maxListedKeys)
	}
	return versions, err
}

// newKeyMatcher returns a function that reports whether a sink with the given key template could have written a key.
func newKeyMatcher(template string) func(key string) bool {
	// If the template has {n}, the sink writes a series of objects, and replaces {n} with a running number.
	series := fileseries.Series{Name: template}
	if series.Numbered() {
		numberOf := series.Numbers() // extracts {n} from a key; 0 if the key does not match the template
		return func(key string) bool { return numberOf(key) > 0 }
	}
	if fileseries.HasInput(template) {
		return fileseries.Matcher(template)
	}
	// Otherwise each record becomes an object. Translate the template into a regular expression.
	var pattern strings.Builder
	writePlaceholder := func(name string) error {
		// {dir}, {key} and {header:NAME} are filled in from the record, with values that may contain slashes.
		if name == "dir" || name == "key" || strings.HasPrefix(name, "header:") {
			pattern.WriteString(".*")
		} else {
			pattern.WriteString("[^/]*")
		}
		return nil
	}
	writeLiteral := func(text string) { pattern.WriteString(regexp.QuoteMeta(strings.ToValidUTF8(text, "\uFFFD"))) }
	_ = perrecord.WalkNameTemplate(template, writePlaceholder, writeLiteral) // validateKeyTemplate has checked that each brace is closed.
	// A placeholder for a directory may be empty, and then the slash after it is omitted too.
	return regexp.MustCompile("(?s)^" + strings.ReplaceAll(pattern.String(), ".*/", "(.*/)?") + "$").MatchString
}
