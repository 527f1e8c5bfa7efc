package filelist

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
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
)

// ForPatterns returns the lister of the files that match any of the patterns.
func ForPatterns(patterns []string, cfg text.Config) (*Lister, error) {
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
	return &Lister{Config: cfg, Partition: glob.EscapeInvalidUTF8(name), Patterns: patterns, BaseDirs: baseDirs}, nil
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

// Match is a path that a pattern matches.
type Match struct {
	Path string
	// rank determines the order of reading. Its upper half is the index of the first pattern that matches the path. Its
	// lower half is the index of the matching alternative, if the pattern has braces.
	rank uint64
	// isLiteral is set if a pattern names the path without a wildcard.
	isLiteral bool
	// isCatchAll is set if the pattern ends in * or **. Such a pattern also matches directories, but the user means only
	// the files.
	isCatchAll bool
}

// Matches is the result of expanding a list of patterns.
type Matches struct {
	All             []Match // sorted by path
	UnlistableDirs  []*fs.PathError
	missingLiterals []string // alternatives without a wildcard that match nothing, such as b.log of {a,b}.log
	NoMatchErr      error    // set if some pattern matches nothing
}

// Expand returns the paths that the patterns match.
func Expand(patterns []string) (Matches, error) { return ExpandVisiting(patterns, nil) }

// CheckPatternsMatch returns an error if one of the patterns matches no file.
func CheckPatternsMatch(patterns []string) error {
	result, err := Expand(patterns)
	return cmp.Or(err, result.NoMatchErr)
}

// ExpandVisiting returns the paths that the patterns match. If visit is not nil, it is called for each directory
// of the search, and returns false to skip that directory.
func ExpandVisiting(patterns []string, visit func(dir string) bool) (result Matches, _ error) {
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
				m := Match{path, uint64(i)<<32 | uint64(k), isLiteral, last == "*" || last == "**"}
				if matched = matched || isLiteral || !isDir(path); index[path] == 0 {
					result.All = append(result.All, m)
					index[path] = len(result.All)
				} else if first := &result.All[index[path]-1]; isLiteral {
					first.isLiteral, first.isCatchAll = true, false
				}
			}
			// A directory that could not be listed may hold matches, so the pattern does not count as unmatched.
			result.UnlistableDirs, matched = append(result.UnlistableDirs, alt.Unlisted...), matched || len(alt.Unlisted) > 0
		}
		if !matched && result.NoMatchErr == nil {
			result.NoMatchErr = fmt.Errorf("glob %q %w", p, errNoMatch)
		}
	}
	slices.SortFunc(result.All, func(a, b Match) int { return cmp.Compare(a.Path, b.Path) })
	return result, nil
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// InReadOrder returns files, which must be sorted by path, in the order in which they are read, and gives them rank
// prefixes if necessary. resumeName is the sort name at which reading resumes, or "" if it starts anew.
//
// A resumeName without a rank prefix comes from a read in path order, which is the only order that earlier releases
// supported. Such a read continues in path order, even if the patterns call for another.
func InReadOrder(files []File, resumeName string) []File {
	byRank := func(a, b File) int { return cmp.Compare(a.Rank, b.Rank) }
	if !filepos.HasRankPrefix(resumeName) && (resumeName != "" || slices.IsSortedFunc(files, byRank)) {
		return files
	}
	files = slices.SortedStableFunc(slices.Values(files), byRank)
	for i, f := range files {
		files[i].Name = string(binary.BigEndian.AppendUint64([]byte{0}, f.Rank)) + f.Path
	}
	return files
}

// PatternBaseDir returns the directory in which the wildcards or braces of a pattern start.
func PatternBaseDir(pattern string) string {
	alternatives, _ := glob.ExpandBraces(pattern) // The pattern has been validated.
	common, _ := glob.LiteralPrefix(alternatives[0])
	for _, alternative := range alternatives[1:] {
		for literal, _ := glob.LiteralPrefix(alternative); !strings.HasPrefix(literal, common); {
			common = common[:len(common)-1]
		}
	}
	// Append a character, so that Dir drops the partial name before the wildcard even if that is empty.
	return filepath.Dir(common + "x")
}

// ContainsPath reports whether the tap's patterns cover a path.
func (t *Lister) ContainsPath(path string) bool {
	matches := func(word string) bool {
		if t.Objects != nil {
			matchKey, _ := glob.KeyMatcher(word)
			return matchKey(path)
		}
		// A wildcard must not stand for "..".
		return strings.Count(path, "../") <= strings.Count(word, "../")+strings.Count(filepath.Clean(path), "../") &&
			glob.Match(filepath.Clean(word), filepath.Clean(path))
	}
	return t.Patterns == nil && path == t.Path || slices.ContainsFunc(t.Patterns, func(pattern string) bool {
		words, _ := glob.ExpandBraces(pattern) // The pattern has been validated.
		return slices.ContainsFunc(words, matches)
	})
}
