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

// NewGlobTap returns a tap that reads each file that matches one of the patterns once. It takes the patterns in order,
// and the files of one pattern sorted by path. The files form one partition. If all nodes see the same files
// (cfg.Shared), they form up to 64 partitions instead, with no order among them, so that the nodes can divide the work.
//
// Patterns use shell syntax, including alternatives in braces such as {a,b}.log, plus `**` for any number of
// directories. They are expanded when the tap is opened. A pattern that matches nothing is an error, unless the tap
// watches for new files.
//
// The tap skips the pipeline's own outputs, and any directory, named pipe, socket or device that only a wildcard
// matches. A file that cannot be opened is logged, counted in the status and left for a later run.
func NewGlobTap(patterns []string, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap glob: %w", err)
	}
	if len(patterns) == 0 {
		return nil, errors.New("tap glob: there is no pattern")
	}
	var baseDirs []string
	for _, p := range patterns {
		if err := glob.Validate(p); err != nil {
			return nil, fmt.Errorf("tap glob %q: %w", p, err)
		}
		baseDirs = append(baseDirs, PatternBaseDir(p))
	}
	name := braceUnescaper.Replace(strings.Join(patterns, " "))
	if len(name) > maxPartitionNameBytes {
		name = fmt.Sprintf("%s and %d more, %08x", patterns[0], len(patterns)-1, crc32.ChecksumIEEE([]byte(name)))
	}
	// The argument true declares that the tap's input can be read again, as files always can. cfg.LedgerDir is where
	// the tap stores a read history that is too large for the Raft log.
	return &filesTap{
		PartitionScope: text.NewPartitionScope(cfg.Shared, true), cfg: cfg, partition: glob.EscapeInvalidUTF8(name),
		patterns: patterns, baseDirs: baseDirs, localHistory: localHistoryStore{dir: cfg.LedgerDir},
	}, nil
}

// braceUnescaper turns \{ back into { in a partition name, which is made from the patterns. In the first releases, a
// literal brace needed no escape. A pattern that has gained one since must keep its partition name, because its
// checkpoint is stored under that name.
var braceUnescaper = strings.NewReplacer(`\\`, `\\`, `\{`, `{`)

// maxPartitionNameBytes is the longest list of patterns that is used verbatim as a partition name. The Raft log stores
// the name with every checkpoint.
const maxPartitionNameBytes = 1 << 10

// errNoMatch is wrapped by the error for a pattern that matches nothing.
var errNoMatch = errors.New("matches no file")

// globMatch is a path that a pattern matches.
type globMatch struct {
	path string
	// rank determines the order of reading. Its upper half is the index of the first pattern that matches the path. Its
	// lower half is the index of the matching alternative, if the pattern has braces.
	rank uint64
	// isLiteral is set if a pattern names the path without a wildcard.
	isLiteral bool
	// isCatchAll is set if the pattern ends in * or **. Such a pattern also matches directories, but the user means only
	// the files.
	isCatchAll bool
}

// globResult is the result of expanding a list of patterns.
type globResult struct {
	all             []globMatch // sorted by path
	unlistableDirs  []*fs.PathError
	missingLiterals []string // alternatives without a wildcard that match nothing, such as b.log of {a,b}.log
	noMatchErr      error    // set if some pattern matches nothing
}

// expandGlobs returns the paths that the patterns match.
func expandGlobs(patterns []string) (globResult, error) { return expandGlobsVisiting(patterns, nil) }

// CheckPatternsMatch returns an error if one of the patterns matches no file.
func CheckPatternsMatch(patterns []string) error {
	result, err := expandGlobs(patterns)
	return cmp.Or(err, result.noMatchErr)
}

// expandGlobsVisiting returns the paths that the patterns match. If visit is not nil, it is called for each directory
// of the search, and returns false to skip that directory.
func expandGlobsVisiting(patterns []string, visit func(dir string) bool) (result globResult, _ error) {
	index := make(map[string]int) // one more than the index of each path in result.all
	for i, p := range patterns {
		// A pattern has one alternative for each expansion of its braces.
		alternatives, err := glob.FindFunc(p, visit)
		if err != nil {
			return result, fmt.Errorf("glob %q: %w", p, err)
		}
		matched := false
		for k, alt := range alternatives {
			literal, isLiteral := glob.LiteralPrefix(alt.Text)
			if isLiteral && len(alt.Paths) == 0 && len(alternatives) > 1 {
				result.missingLiterals = append(result.missingLiterals, literal)
			}
			last := filepath.Base(alt.Text)
			for _, path := range alt.Paths {
				m := globMatch{path, uint64(i)<<32 | uint64(k), isLiteral, last == "*" || last == "**"}
				if matched = matched || isLiteral || !isDir(path); index[path] == 0 {
					result.all = append(result.all, m)
					index[path] = len(result.all)
				} else if first := &result.all[index[path]-1]; isLiteral {
					first.isLiteral, first.isCatchAll = true, false
				}
			}
			// A directory that could not be listed may hold matches, so the pattern does not count as unmatched.
			result.unlistableDirs, matched = append(result.unlistableDirs, alt.Unlisted...), matched || len(alt.Unlisted) > 0
		}
		if !matched && result.noMatchErr == nil {
			result.noMatchErr = fmt.Errorf("glob %q %w", p, errNoMatch)
		}
	}
	slices.SortFunc(result.all, func(a, b globMatch) int { return cmp.Compare(a.path, b.path) })
	return result, nil
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// The tap's position identifies the current file by a sort name, and files are read in the order of their sort names. A
// sort name is normally just the path. If the patterns require a different order, it starts with a rank prefix: a zero
// byte and the eight bytes of globMatch.rank. rankPrefixBytes is the length of that prefix.
const rankPrefixBytes = 1 + 8

func hasRankPrefix(name string) bool { return len(name) > rankPrefixBytes && name[0] == 0 }

// pathFromName returns the path in a sort name. It drops the rank prefix, and the trailing zero byte that marks a
// position just after the file.
func pathFromName(name string) string {
	if hasRankPrefix(name) {
		name = name[rankPrefixBytes:]
	}
	return strings.TrimSuffix(name, "\x00")
}

// inReadOrder returns files, which must be sorted by path, in the order in which they are read, and gives them rank
// prefixes if necessary. resumeName is the sort name at which reading resumes, or "" if it starts anew.
//
// A resumeName without a rank prefix comes from a read in path order, which is the only order that earlier releases
// supported. Such a read continues in path order, even if the patterns call for another.
func inReadOrder(files []listedFile, resumeName string) []listedFile {
	byRank := func(a, b listedFile) int { return cmp.Compare(a.rank, b.rank) }
	if !hasRankPrefix(resumeName) && (resumeName != "" || slices.IsSortedFunc(files, byRank)) {
		return files
	}
	files = slices.SortedStableFunc(slices.Values(files), byRank)
	for i, f := range files {
		files[i].name = string(binary.BigEndian.AppendUint64([]byte{0}, f.rank)) + f.path
	}
	return files
}
