package read

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector/text"
	"weir/stream"
)

// NewGlobTap is a tap that reads every file that matches one of the patterns, each once: in the order of the patterns, and the files of one
// pattern sorted by path. The files are one partition, or up to 64 of a shared tap, which have no order. Patterns are those of a shell,
// with `**` for any number of directories. The tap looks for the files when it is opened. It is an error if a pattern matches none,
// unless they are watched.
//
// It skips the outputs of the pipeline, and the directories, named pipes, sockets and devices that only a wildcard names. A file that
// cannot be opened is logged and left for a later run, and the status counts it.
func NewGlobTap(patterns []string, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap glob: %w", err)
	}
	if len(patterns) == 0 {
		return nil, errors.New("tap glob: there is no pattern")
	}
	var bases []string
	for _, p := range patterns {
		if err := glob.Validate(p); err != nil {
			return nil, fmt.Errorf("tap glob %q: %w", p, err)
		}
		bases = append(bases, baseOf(p))
	}
	name := bareBraces.Replace(strings.Join(patterns, " "))
	if len(name) > nameBytesMax {
		name = fmt.Sprintf("%s and %d more, %08x", patterns[0], len(patterns)-1, crc32.ChecksumIEEE([]byte(name)))
	}
	return &filesTap{
		PartitionScope: text.NewPartitionScope(cfg.Shared, true), cfg: cfg, partition: glob.EscapeInvalidUTF8(name), patterns: patterns, bases: bases, shelf: shelf{dir: cfg.LedgerDir},
	}, nil
}

// bareBraces writes a pattern as the first releases named its partition: they had no need to escape a brace.
var bareBraces = strings.NewReplacer(`\\`, `\\`, `\{`, `{`)

// nameBytesMax is the longest list of patterns that names a partition, in bytes. The log has the name in each checkpoint.
const nameBytesMax = 1 << 10

// errNoMatch is what is wrong with a pattern that names nothing.
var errNoMatch = errors.New("matches no file")

// match is a path that a pattern names.
type match struct {
	path  string
	rank  uint64 // rises with the first pattern, and the first word of its braces, that names it
	named bool   // without a wildcard
	any   bool   // only by a pattern for all entries of a directory, which is not meant for those that are no files
}

// matches is what patterns name.
type matches struct {
	all       []match // sorted by path
	unlisted  []*fs.PathError
	absent    []string // braces name them without a wildcard
	unmatched error    // a pattern names nothing
}

// expand returns what the patterns name.
func expand(patterns []string) (matches, error) { return expandIn(patterns, nil) }

// CheckPatternsMatch returns an error if one of the patterns matches no file.
func CheckPatternsMatch(patterns []string) error {
	ms, err := expand(patterns)
	return cmp.Or(err, ms.unmatched)
}

// expandIn is expand, and names the directories as glob.FindFunc does.
func expandIn(patterns []string, visit func(dir string) bool) (ms matches, _ error) {
	index := make(map[string]int)
	for i, p := range patterns {
		words, err := glob.FindFunc(p, visit)
		if err != nil {
			return ms, fmt.Errorf("glob %q: %w", p, err)
		}
		some := false
		for k, w := range words {
			text, named := glob.LiteralPrefix(w.Text)
			if named && len(w.Paths) == 0 && len(words) > 1 {
				ms.absent = append(ms.absent, text)
			}
			last := filepath.Base(w.Text)
			for _, path := range w.Paths {
				m := match{path, uint64(i)<<32 | uint64(k), named, last == "*" || last == "**"}
				if some = some || named || !isDir(path); index[path] == 0 {
					ms.all = append(ms.all, m)
					index[path] = len(ms.all)
				} else if first := &ms.all[index[path]-1]; named {
					first.named, first.any = true, false
				}
			}
			ms.unlisted, some = append(ms.unlisted, w.Unlisted...), some || len(w.Unlisted) > 0
		}
		if !some && ms.unmatched == nil {
			ms.unmatched = fmt.Errorf("glob %q %w", p, errNoMatch)
		}
	}
	slices.SortFunc(ms.all, func(a, b match) int { return cmp.Compare(a.path, b.path) })
	return ms, nil
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// A position names its file, and files are read in the order of these names. A name is the path, unless the patterns ask for another
// order than that of the paths. Then it is a zero byte, the rank and the path.
const rankBytes = 1 + 8

func ranked(name string) bool { return len(name) > rankBytes && name[0] == 0 }

// pathOf returns the path in the name of a position.
func pathOf(name string) string {
	if ranked(name) {
		name = name[rankBytes:]
	}
	return strings.TrimSuffix(name, "\x00")
}

// inOrder returns files, which are sorted by path, in the order of reading. A generation keeps the order of its position at, if it has
// one: earlier releases read all files by path.
func inOrder(files []found, at string) []found {
	byRank := func(a, b found) int { return cmp.Compare(a.rank, b.rank) }
	if !ranked(at) && (at != "" || slices.IsSortedFunc(files, byRank)) {
		return files
	}
	files = slices.SortedStableFunc(slices.Values(files), byRank)
	for i, f := range files {
		files[i].name = string(binary.BigEndian.AppendUint64([]byte{0}, f.rank)) + f.path
	}
	return files
}
