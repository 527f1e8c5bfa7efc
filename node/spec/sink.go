package spec

// The keys of a file sink beside its path. Pure.

import (
	"math"
	"strings"
	"time"

	"weir/internal/base/series"
)

// The limits of rotate: more than a file system holds in one file, and a leap year.
const (
	rotateSizeMax  = 1 << 50
	rotateEveryMax = 366 * 24 * time.Hour
)

// Rotate says when a file sink begins its next file. A field with the zero value sets no limit.
type Rotate struct {
	Size  int64         `json:",omitempty"` // bytes on the disk
	Every time.Duration `json:",omitempty"`
}

// Series returns how the files of the sink follow each other.
func (s *Sink) Series() series.Series {
	if s.S3 != nil {
		return series.Series{} // It has no files.
	}
	return series.Series{Name: s.File, Size: s.Rotate.Size, Every: s.Rotate.Every}
}

// rotate reads a mapping with size, every or both.
func (d *decoder) rotate(n yamlNode) (r Rotate, err error) {
	if !isMapping(n) || len(n.Content) == 0 {
		return r, d.fail(n, "rotate must have size, every or both, as in {size: 100MiB, every: 1h}")
	}
	err = d.mapping(n, "rotate", keys{
		"size": func(_, v yamlNode) error {
			bytes, err := d.size(v, "size", min(rotateSizeMax, math.MaxInt))
			r.Size = int64(bytes)
			return err
		},
		"every": upTo(&r.Every, d.duration, rotateEveryMax),
	})
	return r, err
}

func rotateSchema() schema {
	s := objectOf(properties{
		"size":  textValue.says("The most that a file or an object holds, after compression, as in 100MiB."),
		"every": textValue.says("The period of a file or an object, by the clock in UTC, as in 1h."),
	})
	s["minProperties"] = 1
	return s
}

// headerLine reads the first line of a sink's files.
func (d *decoder) headerLine(n yamlNode) (string, error) {
	line, err := d.text(n, "header")
	if line = strings.TrimSuffix(line, "\n"); err == nil && strings.Contains(line, "\n") {
		err = d.fail(n, "header must be one line")
	}
	return line, err
}

// checkFileKeys refuses the keys of a file on another sink, and a rotation that the name cannot follow.
func (d *decoder) checkFileKeys(n yamlNode, s *Sink) error {
	seen := keysOf(n)
	for _, key := range []string{"append", "header", "rotate"} {
		switch {
		case seen[key] == nil || s.File != "":
		case key == "append":
			return d.fail(seen[key], "sink has append, which goes with file")
		case s.S3 == nil:
			return d.fail(seen[key], "sink has %s, which goes with file or s3", key)
		}
	}
	if s.S3 != nil {
		return d.checkObjectKeys(n, s)
	}
	if err := s.Series().Check(); err != nil && !d.open(s.File) {
		return d.fail(seen["rotate"], "%v", err)
	}
	return nil
}
