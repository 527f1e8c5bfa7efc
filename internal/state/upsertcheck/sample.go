package upsertcheck

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"

	"github.com/zeebo/xxh3"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/stream"
)

// sampleMax is how many different lines a sample has at most. One of a large input has at least half as many, so it notices
// with a chance of 99 % that one line in 400 is missing.
const sampleMax = 4096

// sample describes the lines of an input, whatever their order. It is pure.
type sample struct {
	Lines  int64            `json:"lines"`
	Limit  uint64           `json:"limit"`  // It has each line whose hash is at most this.
	Counts map[uint64]int64 `json:"counts"` // It says how often each of these came, by hash.
	Part   bool             `json:"part"`   // The last run's input lacked lines of an earlier one.
}

// comparison compares an input with the sample of earlier ones, and makes the sample of all.
type comparison struct {
	now     sample
	earlier sample
	missing map[uint64]int64 // how many more lines of each hash the earlier input had
}

func compare(earlier sample) *comparison {
	if earlier.Lines == 0 {
		earlier.Limit = math.MaxUint64
	}
	return &comparison{now: sample{Limit: earlier.Limit, Counts: make(map[uint64]int64)}, earlier: earlier, missing: maps.Clone(earlier.Counts)}
}

func (c *comparison) add(line []byte) {
	c.now.Lines++
	hash := xxh3.Hash(line)
	if hash > c.earlier.Limit {
		return
	}
	if c.missing[hash] > 0 {
		c.missing[hash]--
	}
	if hash <= c.now.Limit {
		c.now.Counts[hash]++
		c.now.thin()
	}
}

func (s *sample) thin() {
	for len(s.Counts) > sampleMax {
		s.Limit /= 2
		maps.DeleteFunc(s.Counts, func(hash uint64, _ int64) bool { return hash > s.Limit })
	}
}

// end returns the sample of this input and the earlier ones together.
func (c *comparison) end() sample {
	all := c.now
	all.Part = all.Lines < c.earlier.Lines
	all.Lines = max(all.Lines, c.earlier.Lines)
	for hash, n := range c.missing {
		all.Part = all.Part || n > 0
		if hash <= all.Limit {
			all.Counts[hash] += n
		}
	}
	all.thin()
	return all
}

// loadSample returns an empty sample if there is none.
func loadSample(path string) (s sample) {
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &s) != nil {
		return sample{}
	}
	return s
}

// FindPartialInput reports whether the last input of one of these taps has lacked earlier lines, and returns that tap.
func FindPartialInput(dir string, taps []string) (tap string, part bool) {
	for _, tap := range taps {
		for _, path := range glob.FindIn(dir, glob.Quote(tap)+"@*.sample") {
			if loadSample(path).Part {
				return tap, true
			}
		}
	}
	return "", false
}

// WrapTap wraps the tap of a role on a node. It must be one that starts over, and has no other abilities.
func WrapTap(tap stream.Tap, dir, role, node string) stream.Tap {
	return sampledTap{tap, filepath.Join(dir, role+"@"+node+".sample")}
}

type sampledTap struct {
	stream.Tap
	path string
}

// Replayable implements stream.ReplayableTap.
func (sampledTap) Replayable() bool { return false }

func (t sampledTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	r, err := t.Tap.Open(ctx, partition, at)
	if err != nil {
		return nil, err
	}
	return sampledReader{r, t.path, compare(loadSample(t.path))}, nil
}

type sampledReader struct {
	stream.Reader
	path  string
	lines *comparison
}

// Next stores the sample before it reports the end, and so before any total has a result.
func (r sampledReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, at, err := r.Reader.Next(ctx)
	if err == nil {
		for line := range bytes.SplitSeq(out.Body, []byte{'\n'}) {
			if len(line) > 0 {
				r.lines.add(line)
			}
		}
	}
	if errors.Is(err, io.EOF) {
		text, _ := json.Marshal(r.lines.end()) // It has only numbers.
		if failed := errors.Join(os.MkdirAll(filepath.Dir(r.path), 0o700), atomicfile.Replace(r.path, text, true)); failed != nil {
			return out, nil, diskFailed(failed)
		}
	}
	return out, at, err
}
