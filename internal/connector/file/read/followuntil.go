package read

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"weir/internal/base/glob"
	"weir/internal/connector/text"
	"weir/stream"
)

// With until: end, a tap lists its files once, and reads each name as far as it reached when it was opened. An open event and a line
// without its newline are in no record, so the bookmark stays before them, and the next run reads them again with their rest.

// StopAtEnd has a tap of NewFollowFileTap or NewFollowGlobTap stop at the present end of its files.
func StopAtEnd(tap stream.Tap) stream.Tap {
	t, ok := tap.(tailsTap)
	if !ok {
		t = newTailsTap(tap.(*followTap), nil)
	}
	t.until = true
	return t
}

// Unreadable returns how many files a tap with until has left for the next run, and describes one. See connector.TapCapabilities.
func (t tailsTap) Unreadable(string) (n int, first string) {
	for path, why := range t.left.Range {
		n++
		first = max(first, fmt.Sprintf("%s: %v", glob.EscapeInvalidUTF8(path.(string)), why))
	}
	return n, first
}

// leave notes for Unreadable why a path is not read.
func (r *tails) leave(path string, why error) {
	if r.tap.until {
		r.tap.left.Store(path, unwrapPath(why))
	}
}

// OpenBytes implements connector.TapCapabilities.OpenBytes.
func (t tailsTap) OpenBytes() int64 { return t.open.Load() }

// atLimit reports whether the follower has read all that was there when it opened the newest file of its name. So it ends even if that
// file grows faster than it is read.
func (s *follower) atLimit() bool { return s.limited && s.had >= s.in.size }

// noteListing keeps for Unreadable what the only listing has left out. A pattern that has never matched is an error, as it is without follow.
func (set *tailSet) noteListing(unread map[string]error, unmatched error) error {
	for path, why := range unread {
		if why != errCompressed {
			set.tails.leave(path, why)
		}
	}
	if len(set.byPath) == 0 && set.tails.tap.book(set.tails.tap.ledger).kind == 0 {
		return unmatched
	}
	return nil
}

// finish ends the turns of a tail that has nothing more now. It returns an error if the only name cannot be read.
func (r *tails) finish(t *tail) error {
	switch missing := errors.Is(t.trouble, fs.ErrNotExist); {
	case t.trouble == nil, missing && len(t.stretches) > 0: // A rotation need not make a new file at once.
	case r.set == nil:
		r.ready = append(r.ready, t) // The next batch meets the error again.
		return t.trouble
	default:
		r.leave(t.path, t.trouble)
	}
	for _, s := range t.stretches {
		r.tap.open.Add(int64(s.left))
	}
	t.awake = false
	t.seen, _ = os.Stat(t.path) // Other tails may ask whether it has settled.
	_ = t.lose(nil)
	return nil
}

// closeBook notes what the last turns have changed in a glob.
func (set *tailSet) closeBook() {
	if set.sawAll {
		set.expire(set.allDirsScan.began)
	}
	set.announce()
}

// finished reports whether all tails of a tap with until have had their last turn.
func (r *tails) finished() bool { return r.tap.until && len(r.ready)+len(r.resting) == 0 }

// lastLines ends a generation that a tap without until has begun in single lines. Its ledger takes the place to the next one.
type lastLines struct {
	stream.Reader
	tap tailsTap
}

// Ledger implements stream.LedgerReader.
func (r lastLines) Ledger(ctx context.Context, at stream.Position, done bool) ([]byte, error) {
	if !done {
		return nil, nil
	}
	return r.tap.Ledger(ctx, r.tap.path, r.tap.ledger, at)
}

// endLines has the reader of a generation in single lines stop at the present end, if the tap has until.
func (t tailsTap) endLines(r stream.Reader, err error) (stream.Reader, error) {
	if err != nil || !t.until {
		return r, err
	}
	src := followerOf(r)
	src.until = true
	src.limited = src.in != nil && hasFile(src.path, src.in.info)
	return lastLines{r, t}, nil
}

// stop ends the text of a follower of single lines. The reader first drops the line that lacks its newline.
func (s *follower) stop() error {
	if s.stopped {
		return io.EOF
	}
	s.stopped = true
	return text.ErrRewind
}
