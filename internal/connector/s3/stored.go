package s3

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
)

// listedMax is how many keys a look for stored objects reads: 200 pages, or some seconds.
const listedMax = 200_000

// stored implements connector.SinkTraits.Stored.
func (s *SinkSettings) stored(ctx context.Context) (map[string]string, error) {
	bucket, key, err := openBucket(s.Address, false)
	if err != nil {
		return nil, err
	}
	defer bucket.Client.Close()
	prefix, _, _ := strings.Cut(key, "{")
	fits := keyMatcher(key)
	versions := make(map[string]string)
	listed := 0
	err = bucket.objects(ctx, prefix, "", func(key string, o read.Object) bool {
		if fits(key) {
			versions[o.Path] = fmt.Sprint(o.Written.UnixMilli(), " ", o.Version)
		}
		listed++
		return listed <= listedMax
	})
	if listed > listedMax {
		return nil, fmt.Errorf("s3://%s/%s has more than %d objects", bucket.Name, prefix, listedMax)
	}
	return versions, err
}

// keyMatcher returns a function that reports whether a sink with this key could have written an object.
func keyMatcher(template string) func(key string) bool {
	names := fileseries.Series{Name: template}
	if names.Numbered() {
		numberOf := names.Numbers()
		return func(key string) bool { return numberOf(key) > 0 }
	}
	var pattern strings.Builder
	placeholder := func(word string) error {
		if word == "dir" || word == "key" || strings.HasPrefix(word, "header:") {
			pattern.WriteString(".*")
		} else {
			pattern.WriteString("[^/]*")
		}
		return nil
	}
	text := func(text string) { pattern.WriteString(regexp.QuoteMeta(strings.ToValidUTF8(text, "\uFFFD"))) }
	_ = write.WalkNameTemplate(template, placeholder, text) // checkObjectKey has seen that each brace is closed.
	// An empty directory takes its slash with it.
	return regexp.MustCompile("(?s)^" + strings.ReplaceAll(pattern.String(), ".*/", "(.*/)?") + "$").MatchString
}
