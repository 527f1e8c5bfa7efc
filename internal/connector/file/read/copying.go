package read

import (
	"context"
	"slices"
	"strings"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
)

// Between the copy and the truncation of a log rotation, two files have the same lines. Only time tells that from two inputs that are
// alike, so a pass waits for the truncation. If none comes it reads both, and loses nothing.

// copyWaitMax is how long a pass waits for a copy that keeps growing: some gigabytes on a slow disk.
const copyWaitMax = time.Minute

// settled is survey after any rotation that is under way. A watched file has to be quiet anyway.
func (t beyond) settled(ctx context.Context, partition, at string) (*pass, []found, error) {
	for began := time.Now(); ; {
		p, open, err := t.survey(partition, t.ledger, true, at)
		if err != nil || t.patterns == nil || t.objects != nil || t.cfg.Watch || time.Since(began) > copyWaitMax {
			return p, open, err
		}
		copying := func(files []found) bool {
			return slices.ContainsFunc(files, func(f found) bool { return t.beingCopied(ctx, p.listing, f) })
		}
		if !slices.ContainsFunc(p.listing.buckets[:], copying) {
			return p, open, nil
		}
		if err := wait.Sleep(ctx, followEvery); err != nil {
			return nil, nil, err
		}
	}
}

// beingCopied reports whether a file was just written, has the name of a listed log and a number or date, and begins as that log does.
func (t *filesTap) beingCopied(ctx context.Context, l *listing, f found) bool {
	if !f.regular || time.Since(time.Unix(0, f.changed)).Abs() >= watchQuiet {
		return false
	}
	path := logrotate.OriginalPath(f.path)
	files := l.buckets[t.bucketOf(keyOf(path))]
	i, listed := slices.BinarySearchFunc(files, path, func(f found, path string) int { return strings.Compare(f.path, path) })
	if !listed || !files[i].regular || f.empty || files[i].size < f.size {
		return false
	}
	copied, err := readPrefix(ctx, text.Config{}, nil, f.path, 0, min(f.size, headMax))
	if err != nil {
		return false // Reading the file reports it.
	}
	log, err := readPrefix(ctx, text.Config{}, nil, path, 0, copied.end.offset)
	return err == nil && log.end == copied.end
}
