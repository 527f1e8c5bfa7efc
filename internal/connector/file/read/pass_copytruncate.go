package read

import (
	"context"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

// A copytruncate rotation first copies a log and then truncates it. In between, two files have the same lines, and a
// pass (one scan over the files of a glob) would read them twice. Only waiting distinguishes this from two inputs that
// really are alike, so the pass waits for the truncation. If none comes, it reads both files and loses nothing.

// copyTruncateTimeout is the longest that a pass waits for a rotation to finish. It allows for copying several gigabytes
// on a slow disk.
const copyTruncateTimeout = time.Minute

// copyPollInterval is how often the files are listed during that wait.
const copyPollInterval = 200 * time.Millisecond

// newPassAfterRotation lists the files of a partition once no copytruncate rotation is in progress. It returns a new
// pass, and the files that the read history does not cover. If the pass resumes an interrupted generation, currentName
// is the file in which reading had stopped. Otherwise it is "".
func (t incrementalTap) newPassAfterRotation(ctx context.Context, partition, currentName string) (*pass, []filelist.File, error) {
	for startedAt := time.Now(); ; {
		// The argument true forces a fresh listing instead of a cached one.
		p, candidates, err := t.newPass(partition, t.history, true, currentName)
		// There is no need to wait if the tap reads a single file instead of patterns, or reads an object store. Nor is there if
		// it watches for new files, since it then reads only files that have stopped changing. Whole files are not logs.
		if err != nil || t.Patterns == nil || t.Objects != nil || t.Config.Watch || text.TracksEachFile(t.Config) || time.Since(startedAt) > copyTruncateTimeout {
			return p, candidates, err
		}
		hasCopyInProgress := func(files []filelist.File) bool {
			return slices.ContainsFunc(files, func(f filelist.File) bool { return t.isCopyInProgress(ctx, p.listing, f) })
		}
		// If several nodes divide a glob, its files are hashed by path into buckets, one for each partition. The copy may
		// be in any bucket.
		if !slices.ContainsFunc(p.listing.Buckets[:], hasCopyInProgress) {
			return p, candidates, nil
		}
		if err := wait.Sleep(ctx, copyPollInterval); err != nil {
			return nil, nil, err
		}
	}
}

// isCopyInProgress reports whether f looks like a fresh copy of a listed log: it was just written, its name is that of
// the log plus a number or date, and it starts with the same text.
func (t *filesTap) isCopyInProgress(ctx context.Context, l *filelist.Listing, f filelist.File) bool {
	// A file that has not changed for WatchQuietPeriod, a few seconds, is no longer being copied.
	if !f.IsRegular || time.Since(time.Unix(0, f.Ctime)).Abs() >= filelist.WatchQuietPeriod {
		return false
	}
	logPath := logrotate.OriginalPath(f.Path)
	log, listed := filelist.Find(l.Buckets[t.BucketOfHash(filepos.HashPath(logPath))], logPath)
	if !listed || !log.IsRegular || f.IsEmpty || log.Size < f.Size {
		return false
	}
	// Checksum the first bytes of the supposed copy, and then the same number of bytes of the log.
	copied, err := inputfile.ScanPrefix(ctx, text.Config{}, nil, f.Path, 0, min(f.Size, filepos.MaxHeadBytes))
	if err != nil {
		return false // The reader reports the error.
	}
	original, err := inputfile.ScanPrefix(ctx, text.Config{}, nil, logPath, 0, copied.End.Offset)
	// The scans agree if they end at the same offset with the same checksums.
	return err == nil && original.End == copied.End
}
