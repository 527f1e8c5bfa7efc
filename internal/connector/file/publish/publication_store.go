package publish

// This file stores a Publication as JSON. Its paths are quoted, since JSON would replace invalid UTF-8. Those below a base
// directory are relative to it, so that they follow when it is moved.

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/filetable"
)

// Store durably writes p to path. It precedes Apply.
func (p Publication) Store(path, baseDir string) error {
	for _, claim := range p.Claims {
		if err := claim(); err != nil {
			return err
		}
	}
	text, _ := json.Marshal(p.mapPaths(func(path string) string { // cannot fail for these types
		return strconv.Quote(strings.TrimPrefix(path, baseDir+"/"))
	}))
	return atomicfile.Replace(path, text, true)
}

// LoadPublication reads what Store has written. The error of a damaged file is ErrLost.
func LoadPublication(path, baseDir string) (p Publication, _ error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return p, err
	}
	err = json.Unmarshal(text, &p)
	p = p.mapPaths(func(quoted string) string {
		path, quoteErr := strconv.Unquote(quoted)
		if err = cmp.Or(err, quoteErr); filepath.IsAbs(path) || IsObject(path) {
			return path
		}
		return filepath.Join(baseDir, path)
	})
	if err != nil {
		return Publication{}, &os.PathError{Op: "read", Path: path, Err: ErrLost}
	}
	for i, s := range p.Steps {
		if s.isMove() && !s.hasObject() && s.Stamp == (filetable.Stamp{}) {
			hasStaging := slices.ContainsFunc(p.StagingDirs, func(dir string) bool { return strings.HasPrefix(s.From, dir+"/") && diskio.IsDirectory(dir) })
			p.Steps[i].Stamp = LegacyStamp(s.From, s.To, hasStaging)
		}
	}
	return p, nil
}

// LegacyStamp returns the stamp of a move that release 0.11.0 has stored without one. That release removed its hidden directory
// after the last move. While the directory exists (hasStaging), a file that has left it is taken to be the one at to.
func LegacyStamp(from, to string, hasStaging bool) filetable.Stamp {
	if move, err := NewMove(from, to); err == nil {
		return move.Stamp
	}
	if info, err := os.Stat(to); err == nil && hasStaging {
		return stampOf(info)
	}
	return filetable.Stamp{}
}

// mapPaths returns p with each path replaced by the result of convert.
func (p Publication) mapPaths(convert func(path string) string) (mapped Publication) {
	for _, s := range p.Steps {
		for _, path := range []*string{&s.From, &s.To, &s.Root} {
			if *path != "" {
				*path = convert(*path)
			}
		}
		mapped.Steps = append(mapped.Steps, s)
	}
	for _, dir := range p.StagingDirs {
		mapped.StagingDirs = append(mapped.StagingDirs, convert(dir))
	}
	return mapped
}
