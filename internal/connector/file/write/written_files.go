package write

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/base/atomicfile"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
)

const (
	// mixedOwnership is a special value of fileOwnership.ownedFrom, the offset at which a sink's text starts in a file. It
	// means that other writers' lines may be anywhere in the file.
	mixedOwnership = -1
	// minListCompactBytes is the size at which a writtenFileList is first compacted, by dropping the files that no longer
	// exist. It is compacted again whenever it has doubled in size.
	minListCompactBytes = 1 << 20
)

// writtenFileList is a hidden file that lists the files written by a sink whose path has placeholders, such as
// out/{date}.jsonl. The flag --from-start discards a pipeline's progress and output. With this list, it can remove the
// sink's output without touching other files that happen to match the same template.
//
// Each line holds the offset at which the sink's text starts in a file, the quoted file name, and the quoted pipeline
// name. An offset of 0 means that the sink created the file, so the line overrides earlier lines about that file. Any
// other offset means that the sink appended to an existing file. If that file is already listed for the same pipeline,
// the earlier line stands. If it is listed for another pipeline, its offset becomes mixedOwnership.
//
// The list is not synced. If a power failure loses a line, that file counts as somebody else's and is left alone.
type writtenFileList struct {
	sinkRemovalInfo
	dir            string // the directory to which the file names are relative
	path           string // of the list itself; "" on a simulated disk, where no list is kept
	compactAtBytes int64  // the size at which the list needs compaction
	compactionDue  bool   // the list has reached that size
}

// sinkRemovalInfo holds the facts about a sink from which --from-start decides whether its files may be removed.
type sinkRemovalInfo struct {
	pipeline         string
	previousPipeline string // the pipeline's name before it was renamed, if it was
	appendMode       bool   // the sink has `append: true`, so other processes may have appended to its files too
	notReplayable    bool   // a tap cannot replay its input, so the output may be the only copy
	hidesCopies      bool   // connector.SinkEnv.HidesCopies
}

func newSinkRemovalInfo(env connector.SinkEnv) sinkRemovalInfo {
	// env.Feed describes the taps upstream of the sink. Its field Fleeting is set if one of them cannot replay its input.
	return sinkRemovalInfo{pipeline: env.Pipeline, appendMode: env.Append, notReplayable: env.Feed.Fleeting, hidesCopies: env.HidesCopies}
}

// fileOwnership records from which offset on a file holds the text of a pipeline.
type fileOwnership struct {
	ownedFrom int64
	pipeline  string // "" for several pipelines, or for an unnamed one
}

// newWrittenFileList returns the list for the files below dir whose names come from template. It does no I/O.
func newWrittenFileList(disk diskio.DirDisk, dir, template string, sinkInfo sinkRemovalInfo) writtenFileList {
	if _, isOSDisk := disk.(diskio.OS); !isOSDisk {
		return writtenFileList{}
	}
	return writtenFileList{sinkRemovalInfo: sinkInfo, dir: dir, path: filepath.Join(dir, writtenFileListName(template)),
		compactAtBytes: minListCompactBytes}
}

func writtenFileListName(template string) string {
	return fmt.Sprintf(".weir.%016x.made", xxh3.HashString(template))
}

// createIfMissing creates the list unless it exists. Releases up to 0.4.0 kept no list, so the sink may have written
// files already. inferFiles returns those files, each with the offset at which the sink's text starts, and the new list
// begins with them.
func (l *writtenFileList) createIfMissing(inferFiles func() map[string]int64) error {
	if _, err := os.Lstat(l.path); l.path == "" || err == nil {
		return nil
	}
	files := make(map[string]fileOwnership)
	for name, ownedFrom := range inferFiles() {
		files[name] = fileOwnership{ownedFrom, l.pipeline}
	}
	return l.save(files)
}

// add appends a file to the list. It must be called before the sink writes to that file.
func (l *writtenFileList) add(name string, ownedFrom int64) error {
	if l.path == "" {
		return nil
	}
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	if err != nil {
		return err
	}
	_, err = f.Write(appendListLine(nil, name, fileOwnership{ownedFrom, l.pipeline}))
	size, _ := f.Seek(0, io.SeekCurrent)
	closeErr := f.Close()
	if err = cmp.Or(err, closeErr); err != nil || size < l.compactAtBytes {
		return err
	}
	l.compactionDue = true
	return nil
}

// compactIfDue drops the files that no longer exist, if the list has grown large. It must not be called while a listed
// file is still under a temporary name, because that file would be dropped too.
func (l *writtenFileList) compactIfDue() error {
	if !l.compactionDue {
		return nil
	}
	files, err := l.load()
	if err != nil {
		return err
	}
	maps.DeleteFunc(files, func(name string, _ fileOwnership) bool { return !(diskio.OS{}).Exists(filepath.Join(l.dir, name)) })
	l.compactionDue = false
	// Each new process finds a large list due again, so rewrite it only if that halves it.
	if info, err := os.Stat(l.path); err == nil && 2*int64(len(encodeWrittenFileList(files))) > info.Size() {
		l.compactAtBytes = 2 * info.Size()
		return nil
	}
	return l.save(files)
}

// appendListLine encodes one line of the list. The newline comes first, so that a torn line cannot corrupt the next
// one.
func appendListLine(text []byte, name string, o fileOwnership) []byte {
	return fmt.Appendf(text, "\n%d %q %q", o.ownedFrom, name, o.pipeline)
}

func encodeWrittenFileList(files map[string]fileOwnership) (text []byte) {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		text = appendListLine(text, name, files[name])
	}
	return text
}

// save atomically replaces the list.
func (l *writtenFileList) save(files map[string]fileOwnership) error {
	text := encodeWrittenFileList(files)
	l.compactAtBytes = max(minListCompactBytes, 2*int64(len(text)))
	tempPath := l.path + ".new"
	if err := os.WriteFile(tempPath, text, 0o666); err != nil {
		return err
	}
	return atomicfile.Rename(tempPath, l.path, false) // false: do not sync
}

// load returns the ownership of each listed file, by name.
func (l *writtenFileList) load() (map[string]fileOwnership, error) {
	f, err := os.Open(l.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close() // The file is only read.
	return parseWrittenFileList(f)
}

// parseWrittenFileList decodes a list. It skips corrupt lines, and names that lead out of the directory.
func parseWrittenFileList(r io.Reader) (map[string]fileOwnership, error) {
	files := make(map[string]fileOwnership)
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		var name string
		var o fileOwnership
		if _, err := fmt.Sscanf(lines.Text(), "%d %q %q", &o.ownedFrom, &name, &o.pipeline); err != nil || o.ownedFrom < mixedOwnership ||
			!filepath.IsLocal(name) {
			continue
		}
		if previous, listed := files[name]; o.ownedFrom == 0 || !listed {
			files[name] = o
		} else if previous.pipeline != o.pipeline {
			files[name] = fileOwnership{ownedFrom: mixedOwnership}
		}
	}
	return files, lines.Err()
}
