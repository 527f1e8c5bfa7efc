package read

// A file that has replaced another may be a rotated log with new lines, or a new export of the same rows. Its content cannot
// rule out the second case, because an export may change every line. Only a rotation leaves the old text beside the file.

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
)

// maxComparedRotations is how many of a log's newest rotated files are searched for its old text.
const maxComparedRotations = 8

// A rotationFinder looks for the rotated versions of files. It lists each directory once. The zero value is ready to use.
type rotationFinder struct {
	listedDirs map[string]bool
	rotated    map[string][]fs.FileInfo // by the path of the log
}

// wasRotated reports whether a file beside f, with a name such as NAME.1, starts with the text that t has read at f's path.
func (r *rotationFinder) wasRotated(ctx context.Context, t *filesTap, f filelist.File, old filepos.Departed) bool {
	if f.Object != nil {
		return false
	}
	dir := filepath.Dir(f.Path)
	r.listDir(dir)
	candidates := r.rotated[filepath.Clean(f.Path)]
	slices.SortFunc(candidates, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	return slices.ContainsFunc(candidates[:min(len(candidates), maxComparedRotations)], func(info fs.FileInfo) bool {
		f.Path = filepath.Join(dir, info.Name())
		content, err := t.openCounted(nil, f)
		if err != nil {
			return false
		}
		defer content.Close()
		var scanned filepos.ChecksummedOffset
		return scanned.ReadUpTo(ctx, content, old.Size, make([]byte, text.MinReadBytes)) && old.MatchesTextUpTo(scanned)
	})
}

func (r *rotationFinder) listDir(dir string) {
	if r.listedDirs == nil {
		r.listedDirs, r.rotated = make(map[string]bool), make(map[string][]fs.FileInfo)
	}
	if r.listedDirs[dir] {
		return
	}
	r.listedDirs[dir] = true
	entries, _ := os.ReadDir(dir) // A directory that cannot be listed shows no rotation.
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if !entry.Type().IsRegular() || !logrotate.IsRotated(path) {
			continue
		}
		if info, err := entry.Info(); err == nil {
			log := logrotate.OriginalPath(path)
			r.rotated[log] = append(r.rotated[log], info)
		}
	}
}
