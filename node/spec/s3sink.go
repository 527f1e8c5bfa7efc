package spec

// A sink that stores objects in S3. Pure but for variables of the environment, and the date.

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"weir/internal/base/glob"
	"weir/internal/base/series"
	"weir/internal/base/urls"
)

// S3Sink has the settings of the key s3.
type S3Sink struct {
	// Address is s3://BUCKET/KEY. The key has {n}, or the placeholders of CheckFileName, and may have {date} and {node}.
	Address string
}

// numbered reports whether the sink puts many lines into each object. Otherwise each record is an object.
func (s *S3Sink) numbered() bool { return series.Series{Name: s.Address}.Numbered() }

// SplitObjectKey returns the directories at the start of a key that no record names, and the rest.
func SplitObjectKey(key string) (prefix, name string) {
	masked := strings.NewReplacer("{date}", "------", "{node}", "------").Replace(key)
	before, _, _ := strings.Cut(masked, "{")
	at := strings.LastIndex(before, "/") + 1
	return key[:at], key[at:]
}

// s3Sink reads an address. One that names a directory keeps the names of the files, as a directory sink does.
func (d *decoder) s3Sink(n yamlNode) (*S3Sink, error) {
	text, err := d.expanded(n, "s3")
	if err != nil || d.open(text) {
		return &S3Sink{text}, err
	}
	at, err := urls.ParseS3(text)
	if err == nil && (at.Key == "" || strings.HasSuffix(at.Key, "/")) && !strings.Contains(at.Key, "{n}") {
		at.Key += fileNameDefault
	}
	if err == nil {
		err = checkObjectKey(at.Key)
	}
	if err != nil {
		return nil, d.fail(n, "s3: %v", err)
	}
	return &S3Sink{at.String()}, nil
}

// checkObjectKey returns what is wrong with the key of a sink's objects.
func checkObjectKey(key string) error {
	numbered := series.Series{Name: key}.Numbered()
	plain := strings.NewReplacer("{date}", "2026-03-01", "{node}", "n", "{n}", "00000001").Replace(key)
	if len(plain) > urls.S3KeyMax {
		return fmt.Errorf("the key has %d bytes, and S3 takes at most %d", len(plain), urls.S3KeyMax)
	}
	for part := range strings.SplitSeq(plain, "/") {
		if part == "" || part == "." || part == ".." {
			return errors.New("the key has a part that is empty, . or .., which not all stores take")
		}
	}
	if !strings.Contains(plain, "{") {
		if numbered {
			return nil
		}
		return errors.New("an object cannot be appended to, so the key needs {n} to tell the objects apart, as in 's3://bucket/out/part-{n}.gz'")
	}
	if err := CheckFileName(plain); err != nil {
		return fmt.Errorf("%w; the key can also have {date}, {node} and {n}", err)
	}
	if numbered {
		return errors.New("the key has {n}, which numbers objects of many records, and a placeholder of a single record: leave one out")
	}
	return nil
}

// checkObjectKeys refuses the keys of a sink that its objects cannot follow.
func (d *decoder) checkObjectKeys(n yamlNode, s *Sink) error {
	seen := keysOf(n)
	for _, key := range []string{"header", "rotate"} {
		if seen[key] != nil && !s.S3.numbered() && !d.open(s.S3.Address) {
			return d.fail(seen[key], "sink has %s, which needs {n} in the address: without it each record is an object", key)
		}
	}
	if s.Rotate.Size > urls.S3PutMax {
		return d.fail(seen["rotate"], "the size in rotate is above 5GiB, the most that S3 takes in one request")
	}
	return nil
}

// wildcards matches what stands for several texts in a pattern, or in the key of a sink.
var wildcards = regexp.MustCompile(`\*+|\?|\{[^}]*\}`)

// objectSinksMatched returns the sinks whose objects a tap would read, sorted. The tap may be nil.
func (f *flow) objectSinksMatched(t *Tap) (sinks []string) {
	if t == nil || t.S3 == nil {
		return nil
	}
	patterns := words(t.S3.Patterns)
	for _, role := range slices.Sorted(maps.Keys(f.Roles)) {
		if s := f.Roles[role].Sink; s != nil && s.S3 != nil && slices.ContainsFunc(patterns, s.S3.matches) {
			sinks = append(sinks, role)
		}
	}
	return sinks
}

// matches reports whether a pattern matches an object that the sink might write today, also of an object that the pattern has read.
func (s *S3Sink) matches(pattern string) bool {
	name := wildcards.ReplaceAllString(path.Base(pattern), "x")
	like := series.Series{Name: s.Address}.Path(time.Now(), 1)
	return slices.ContainsFunc([]string{"", "x/"}, func(dir string) bool {
		named := strings.NewReplacer("{dir}/", dir, "{name}", name, "{stem}", strings.TrimSuffix(name, path.Ext(name))).Replace(like)
		return glob.Match(pattern, wildcards.ReplaceAllString(named, "x"))
	})
}

func s3SinkSchema() schema {
	return textValue.says("Objects in S3, as in 's3://bucket/out/{date}/part-{n}.gz'. With {name} or {id} instead of {n}, each record is an object.")
}
