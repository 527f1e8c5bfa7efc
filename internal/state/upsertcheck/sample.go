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
	"weir/internal/record/docbuffer"
	"weir/stream"
)

// maxSampleHashes is the largest number of distinct lines in a sample. A sample that exceeds it is cut to about half, so
// that of a large input has some 2,000 to 4,000 lines. If a run lacks one in 400 lines of such an input, the sample
// detects that with a probability of 99%.
const maxSampleHashes = 4096

// inputSample summarizes the lines of an input, independently of their order. It protects a table whose rows are
// replaced (upserted) with the totals of an aggregate.
//
// If the aggregate reads from a tap that cannot resume, such as stdin, the user must supply the entire input in every
// run. Should the user supply only the new lines, partial totals would overwrite the complete ones. Comparing the input
// with the sample of earlier runs detects that, and the sink then does not overwrite the rows of those runs.
//
// A line is in the sample if its hash is at most Limit, so every run samples the same lines.
type inputSample struct {
	Lines  int64            `json:"lines"`  // how many lines the input had
	Limit  uint64           `json:"limit"`  // the highest hash that is sampled
	Counts map[uint64]int64 `json:"counts"` // how often each sampled line occurred, by hash
	Part   bool             `json:"part"`   // true if the last run's input was partial: it lacked lines of an earlier run
}

// sampleComparison compares the input of this run with the sample of earlier runs, and builds their combined
// sample. It does no I/O.
type sampleComparison struct {
	current inputSample
	earlier inputSample
	missing map[uint64]int64 // by hash, how many of the earlier occurrences this run has not seen yet
}

func newSampleComparison(earlier inputSample) *sampleComparison {
	if earlier.Lines == 0 {
		earlier.Limit = math.MaxUint64 // There is no earlier sample, so start by sampling every line.
	}
	return &sampleComparison{current: inputSample{Limit: earlier.Limit, Counts: make(map[uint64]int64)}, earlier: earlier, missing: maps.Clone(earlier.Counts)}
}

func (c *sampleComparison) addLine(line []byte) {
	c.current.Lines++
	hash := xxh3.Hash(line)
	if hash > c.earlier.Limit {
		return
	}
	if c.missing[hash] > 0 {
		c.missing[hash]--
	}
	// The current limit starts at the earlier one, but drops when the current sample grows too large.
	if hash <= c.current.Limit {
		c.current.Counts[hash]++
		c.current.downsample()
	}
}

// downsample halves Limit until the sample has at most maxSampleHashes entries.
func (s *inputSample) downsample() {
	for len(s.Counts) > maxSampleHashes {
		s.Limit /= 2
		maps.DeleteFunc(s.Counts, func(hash uint64, _ int64) bool { return hash > s.Limit })
	}
}

// finish returns the combined sample of this run and the earlier ones. Its Part field reports whether this run's input
// was partial.
func (c *sampleComparison) finish() inputSample {
	merged := c.current
	merged.Part = merged.Lines < c.earlier.Lines
	merged.Lines = max(merged.Lines, c.earlier.Lines)
	for hash, n := range c.missing {
		merged.Part = merged.Part || n > 0
		if hash <= merged.Limit {
			merged.Counts[hash] += n // Keep the missing lines in the sample, so that later runs are checked for them too.
		}
	}
	merged.downsample()
	return merged
}

// loadSample reads a stored sample. It returns an empty one if the file is missing or unreadable.
func loadSample(path string) (s inputSample) {
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &s) != nil {
		return inputSample{}
	}
	return s
}

// FindPartialInput returns the first of the named taps whose last input lacked lines of an earlier run, if there is
// one.
func FindPartialInput(dir string, taps []string) (tap string, found bool) {
	for _, tap := range taps {
		for _, path := range glob.FindIn(dir, glob.Quote(tap)+"@*.sample") {
			if loadSample(path).Part {
				return tap, true
			}
		}
	}
	return "", false
}

// WrapTap returns a tap that stores a sample of its lines in dir, for the given role and node. The wrapped tap must
// start over in every run. It must not rely on any methods beyond those of stream.Tap, because the wrapper hides them.
func WrapTap(tap stream.Tap, dir, role, node string) stream.Tap {
	return samplingTap{tap, filepath.Join(dir, role+"@"+node+".sample")}
}

type samplingTap struct {
	stream.Tap
	path string
}

// Replayable implements stream.ReplayableTap. The tap cannot reread its input from a position.
func (samplingTap) Replayable() bool { return false }

func (t samplingTap) Open(ctx context.Context, partition string, pos stream.Position) (stream.Reader, error) {
	r, err := t.Tap.Open(ctx, partition, pos)
	if err != nil {
		return nil, err
	}
	return samplingReader{r, t.path, newSampleComparison(loadSample(t.path))}, nil
}

type samplingReader struct {
	stream.Reader
	path       string
	comparison *sampleComparison
}

// Next stores the sample before it returns io.EOF, and so before any downstream aggregate has a result.
func (r samplingReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, pos, err := r.Reader.Next(ctx)
	text := out.Body
	if err == nil && out.Buffers != nil { // A reference depends on the other lines of its block.
		text, err = docbuffer.AppendSpelledText(nil, text, out.Buffers)
	}
	if err == nil {
		for line := range bytes.SplitSeq(text, []byte{'\n'}) {
			if len(line) > 0 {
				r.comparison.addLine(line)
			}
		}
	}
	if errors.Is(err, io.EOF) {
		text, _ := json.Marshal(r.comparison.finish())                                                                                  // Marshal cannot fail for numbers and booleans.
		if writeErr := errors.Join(os.MkdirAll(filepath.Dir(r.path), 0o700), atomicfile.Replace(r.path, text, true)); writeErr != nil { // true: sync
			return out, nil, wrapDiskError(writeErr)
		}
	}
	return out, pos, err
}
