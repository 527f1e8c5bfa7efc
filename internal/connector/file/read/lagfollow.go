package read

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
	"weir/stream"
)

// Lag implements stream.LagTap.
func (t *followTap) Lag(ctx context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	from, err := parseMark(acked)
	if began := t.began.Load(); err != nil && began != nil {
		from = *began
	}
	return lagAfter(ctx, &follower{path: t.path, place: from}, false)
}

// Lag implements stream.LagTap. Until something of a generation is acked, its ledger has the position.
func (t tailsTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	switch live := t.live.Load(); {
	case t.matcher != nil && live != nil:
		b, complete := live.behind()
		return t.lagOfGlob(ctx, b, complete)
	case t.matcher != nil:
		return t.lagOfGlob(ctx, t.book(t.ledger), false)
	case len(acked) > 0 || len(t.ledger) == 0:
		return t.followTap.Lag(ctx, partition, acked)
	}
	from, _ := parseMark(t.ledger[1:]) // else all is read again
	return lagAfter(ctx, &follower{path: t.path, place: from}, t.ledger[0] == ledgerWithin)
}

// caughtUpFor is how long after it last found nothing to read a reader counts as caught up.
const caughtUpFor = time.Second

// behind returns the acked book. If the reader is caught up, the book has just the names with unacked records, and is complete. So quiet
// files cost nothing.
func (r *tails) behind() (_ book, complete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.rested) >= caughtUpFor {
		return r.acked.clone(), false
	}
	entries, unread := make(map[string]string), string(new(bookmark).append(nil))
	for _, f := range r.unacked {
		for key, value := range f.changes.all {
			if key[0] != 0 && len(value) > 0 && entries[string(key)] == "" { // It is a path that stays.
				entries[string(key)] = cmp.Or(r.acked.entries[string(key)], unread)
			}
		}
	}
	return book{entries: entries}, true
}

// lagOfGlob adds up the lags of the names in a book. Unless that is complete, the matches that it lacks count too.
func (t tailsTap) lagOfGlob(ctx context.Context, b book, complete bool) (stream.Lag, error) {
	all, known := stream.Lag{Unit: stream.LagBytes}, make(map[uint64]bool)
	names := new(logrotate.DirCache)
	add := func(path string, from place) {
		info, err := os.Stat(path)
		if ctx.Err() != nil || err == nil && inodeOf(info) == from.inode && info.Size() == from.offset {
			return
		}
		lag, _ := lagAfter(ctx, &follower{path: path, place: from, amongOthers: true, names: names}, false) // What cannot be read does not count.
		all.Behind += lag.Behind
		all.Files += lag.Files
	}
	for path, entry := range b.entries {
		from, err := parseBookmark(entry)
		if err == nil && from.retired == 0 && path != keyList {
			known[from.inode] = true
			add(path, from.place)
		}
	}
	if complete {
		return all, context.Cause(ctx)
	}
	ms, err := expand(t.matcher.patterns)
	ms.all = slices.DeleteFunc(ms.all, func(m match) bool { return b.entries[m.path] != "" })
	files, _ := t.followable(ms)
	for _, f := range files {
		if !known[f.ino] {
			add(f.path, place{})
		}
	}
	return all, cmp.Or(context.Cause(ctx), err)
}

// lagAfter finds the files after s's place as a reader would: the file of the place, those that were rotated after it, and the one that
// has the name. With whole, the text before the place counts too.
func lagAfter(ctx context.Context, s *follower, whole bool) (lag stream.Lag, err error) {
	if _, err := os.Stat(filepath.Dir(s.path)); err != nil { // it may not be mounted
		return lag, err
	}
	s.log = slog.New(slog.DiscardHandler)
	in, err := s.locate()
	offset := s.place.offset
	advance := func() {
		var next successor
		next, err = s.openNext(in)
		in, offset = next.input, 0
		s.place.listed = int64(next.elders)
	}
	if in == nil && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		advance()
	} else if whole {
		offset = 0
	}
	for lag.Unit = stream.LagBytes; err == nil; {
		last, live := in, hasFile(s.path, in.info)
		if left := in.bytesAfter(offset, live); left > 0 {
			lag.Behind, lag.Files = lag.Behind+left, lag.Files+1
		}
		if err = context.Cause(ctx); err == nil && !live {
			advance()
		}
		last.Close()
		if live {
			break
		}
	}
	if errors.Is(err, fs.ErrNotExist) || err == errYield { // the tap waits for the next file
		err = nil
	}
	return lag, err
}

// bytesAfter returns how many bytes of the file come after an offset in its text, at which it stands. Of a live file, a last line that
// lacks its newline does not count: it is no record yet.
func (in *input) bytesAfter(offset int64, live bool) int64 {
	size := in.info.Size()
	switch {
	case in.packed != nil && offset > 0 && len(in.look(1)) == 0:
		return 0
	case in.packed != nil && offset > 0:
		return max(size-in.packed.CompressedOffset(), 1)
	case !live || size <= offset:
		return max(size-offset, 0)
	}
	start := max(offset, size-text.MinReadBytes)
	tail := make([]byte, size-start)
	n, _ := in.ReadAt(tail, start) // less, if it was truncated meanwhile
	return start - offset + int64(bytes.LastIndexByte(tail[:n], '\n')+1)
}
