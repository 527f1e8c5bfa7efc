package follow

import (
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
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
	"weir/stream"
)

// Lag implements stream.LagTap. The lag of a followed log is the number of bytes on disk after the acked position, in
// the current file and in all files that were rotated since. Before the first ack, it is measured from where the reader
// started.
func (t *followTap) Lag(ctx context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	from, err := filepos.Decode(acked)
	if start := t.startPos.Load(); err != nil && start != nil {
		from = *start
	}
	return followerLag(ctx, &follower{path: t.path, pos: from}, false)
}

// Lag implements stream.LagTap. A JournaledTap follows either a glob, in which case globLister is set, or a single
// path. For a glob, the lag is measured from the acked offset of each file. For a single path, it is measured from the
// position acked or, until the generation has an acked record, from the position in the stored read history.
func (t JournaledTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	switch reader := t.activeReader.Load(); {
	case t.globLister != nil && reader != nil:
		offsets, isExhaustive := reader.laggingOffsets()
		return t.globLag(ctx, offsets, isExhaustive)
	case t.globLister != nil:
		return t.globLag(ctx, t.LoadOffsets(t.history), false)
	case len(acked) > 0 || len(t.history) == 0:
		return t.followTap.Lag(ctx, partition, acked)
	}
	// The history consists of a format byte and a position. If that position cannot be decoded, the tap reads everything
	// again, so the error can be ignored.
	from, _ := filepos.Decode(t.history[1:])
	// The format formatFileUnacked means that no record was acked. The position then only identifies the file in which
	// reading started, and all of that file counts as lag.
	return followerLag(ctx, &follower{path: t.path, pos: from}, t.history[0] == formatFileUnacked)
}

// caughtUpPeriod is how long a reader counts as caught up after it last found nothing to read.
const caughtUpPeriod = time.Second

// laggingOffsets returns the acked offsets of the files that may have lag. isExhaustive reports whether it is certain
// that no other file has lag.
//
// If the reader is caught up, only files with unacked records can have lag. laggingOffsets then returns just those, so
// that quiet files cost nothing, and isExhaustive is true. Otherwise it returns all acked offsets, and the caller must
// also look for files that have no offset yet.
func (r *tailReader) laggingOffsets() (_ OffsetStore, isExhaustive bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.caughtUpAt) >= caughtUpPeriod {
		return r.ackedStore.clone(), false
	}
	entries, zeroOffset := make(map[string]string), string(new(FileOffset).Append(nil))
	// Each record carries its changes to the offset store, as pairs of a file's path and its new offset.
	for _, record := range r.unacked {
		for key, value := range record.changes.all {
			// Keys that start with a zero byte are metadata rather than paths, and an empty value deletes a key.
			if key[0] != 0 && len(value) > 0 && entries[string(key)] == "" {
				entries[string(key)] = cmp.Or(r.ackedStore.entries[string(key)], zeroOffset)
			}
		}
	}
	return OffsetStore{entries: entries}, true
}

// globLag adds up the lag of the files in offsets. Unless isExhaustive is set, it also adds the entire size of each
// other file that matches the glob.
func (t JournaledTap) globLag(ctx context.Context, offsets OffsetStore, isExhaustive bool) (stream.Lag, error) {
	total, knownInodes := stream.Lag{Unit: stream.LagBytes}, make(map[uint64]bool)
	dirCache := new(logrotate.DirCache)
	add := func(path string, from filepos.Position) {
		info, err := os.Stat(path)
		if ctx.Err() != nil || err == nil && filelist.InodeOf(info) == from.Inode && info.Size() == from.Offset {
			return
		}
		lag, _ := followerLag(ctx, &follower{path: path, pos: from, inGlob: true, dirCache: dirCache}, false) // Unreadable files do not count.
		total.Behind += lag.Behind                                                                            // unacked bytes
		total.Files += lag.Files
	}
	for path, entry := range offsets.entries {
		from, err := decodeFileOffset(entry)
		// Skip the files that the tap has finished with, which have retiredAt set, and the entry that lists the followed paths.
		if err == nil && from.RetiredAt == 0 && path != keyFileList && !text.IsExcluded(t.cfg, path) {
			knownInodes[from.Inode] = true
			add(path, from.Position)
		}
	}
	if isExhaustive {
		return total, context.Cause(ctx)
	}
	result, err := filelist.Expand(t.globLister.Patterns)
	result.All = slices.DeleteFunc(result.All, func(m filelist.Match) bool { return offsets.entries[m.Path] != "" })
	files, _ := t.followableFiles(result)
	for _, f := range files {
		if !knownInodes[f.Inode] {
			add(f.Path, filepos.Position{})
		}
	}
	return total, cmp.Or(context.Cause(ctx), err)
}

// followerLag adds up the unread bytes after the position of fl. It visits the files as a reader would: the file of the
// position, those that were rotated after it, and finally the one at the followed path. With fromFileStart, the text
// before the position counts too.
func followerLag(ctx context.Context, fl *follower, fromFileStart bool) (lag stream.Lag, err error) {
	if _, err := os.Stat(filepath.Dir(fl.path)); err != nil { // The directory may not be mounted.
		return lag, err
	}
	fl.log = slog.New(slog.DiscardHandler)
	in, err := fl.locateFile()
	offset := fl.pos.Offset
	openNextFile := func() {
		var next nextFile
		next, err = fl.openNext(in)
		in, offset = next.File, 0
		// Record which rotated files are older than this one, so that the next call finds the one after it. A follower's position
		// keeps a summary of those files, packed into an integer, in its field AgeCutoff.
		fl.pos.AgeCutoff = int64(next.olderFiles)
	}
	if in == nil && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		openNextFile()
	} else if fromFileStart {
		offset = 0
	}
	for lag.Unit = stream.LagBytes; err == nil; {
		current, isLive := in, filelist.PathNamesFile(fl.path, in.Info)
		if remaining := in.BytesAfter(offset, isLive); remaining > 0 {
			lag.Behind, lag.Files = lag.Behind+remaining, lag.Files+1
		}
		if err = context.Cause(ctx); err == nil && !isLive {
			openNextFile()
		}
		current.Close()
		if isLive {
			break
		}
	}
	// The next file does not exist yet, or a rotation is in progress.
	if errors.Is(err, fs.ErrNotExist) || err == errRetrySoon {
		err = nil
	}
	return lag, err
}
