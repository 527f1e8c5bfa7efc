package file

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/text"
	"weir/stream"
)

// TapKind declares `tap: {file: PATH}`, which reads one file once, or follows it as it grows.
var TapKind = connector.Tap[string]{
	Name: "file",
	Doc:  "A file to read.",
	// The path must not be a stream such as /dev/stdin, which differs in each process. The error recommends `tap: stdin`
	// instead. Open repeats the check, and follows symbolic links.
	Type:    pathType("tap: stdin"),
	Options: connector.TextOptions("follow", "from", "until", "columns", "hive", "index", "rows", "deleted", "changed"),
	Check:   checkFollowOptions[string],
	Traits: func(path string, o connector.TapOptions) connector.TapTraits {
		return tapTraits(path, nil, o)
	},
	Open: func(path string, env connector.TapEnv) (stream.Tap, error) {
		if err := rejectPerProcessStream(path, "tap: stdin"); err != nil {
			return nil, err
		}
		if env.Follow {
			// When a file is followed, timing decides which lines form a block, so only a journal can reproduce the blocks after a
			// restart. Single lines need no journal, unless they are joined into multi-line events. A node without a data directory
			// has no journal, and falls back to single lines if the user has left the framing open (AnyRecords). The fallback is
			// limited to records that carry line numbers, in a role that other nodes serve too (not Alone).
			if env.AnyRecords && env.Text.Numbered && env.Events == nil && env.DataDir == "" && !env.Alone {
				env.Text.Block = false
			}
			tap, err := read.NewFollowFileTap(path, env.Text, env.FromEnd)
			return stopAtEndIfRequested(tap, err, env)
		}
		return read.NewFileTap(path, env.Text)
	},
}

var (
	// GlobTapKind declares `tap: {glob: PATTERNS}`, which reads or follows the files that match.
	GlobTapKind = newGlobKind("glob", "The files that match a pattern. ** is any number of directories.",
		configkey.NewType(configkey.TextOrListSchema, decodeGlobs))
	// DirectoryTapKind declares `tap: {directory: PATH}`, a shorthand for the glob PATH/*.
	DirectoryTapKind = newGlobKind("directory", "All files of a directory.", configkey.NewType(configkey.TextSchema, decodeDirectory))
)

func newGlobKind(name, doc string, patterns configkey.Type[[]string]) connector.Tap[[]string] {
	return connector.Tap[[]string]{
		Name:    name,
		Doc:     doc,
		Type:    patterns,
		Options: connector.TextOptions("watch", "follow", "from", "until", "columns", "hive", "index", "rows", "exclude", "deleted", "changed"),
		Check: func(d *configkey.Decoder, n configkey.Node, patterns []string, o *connector.TapOptions) error {
			o.Exclude = resolveExclude(o.Exclude, patterns, d.Dir)
			return checkFollowOptions(d, n, patterns, o)
		},
		Traits: func(patterns []string, o connector.TapOptions) connector.TapTraits { return tapTraits("", patterns, o) },
		Open: func(patterns []string, env connector.TapEnv) (stream.Tap, error) {
			env.Text = text.WithExclude(env.Text, env.Exclude)
			if env.Follow {
				tap, err := read.NewFollowGlobTap(patterns, env.Text, env.FromEnd)
				return stopAtEndIfRequested(tap, err, env)
			}
			return read.NewGlobTap(patterns, env.Text)
		},
	}
}

// resolveExclude makes the patterns of the key `exclude` absolute. A relative pattern matches at any depth below the
// directory in which the wildcards of one of the tap's globs start. If it has several segments, it also matches from dir,
// the directory of the pipeline file, as a glob does.
func resolveExclude(exclude, globs []string, dir string) (resolved []string) {
	for _, pattern := range exclude {
		if pattern = strings.TrimRight(pattern, "/"); filepath.IsAbs(pattern) {
			resolved = append(resolved, filepath.Clean(pattern))
			continue
		}
		if strings.Contains(pattern, "/") && !strings.HasPrefix(pattern, "**/") {
			resolved = append(resolved, filepath.Join(glob.Quote(dir), pattern))
		}
		for _, g := range globs {
			if glob.Validate(g) == nil && filepath.IsLocal(pattern) {
				resolved = append(resolved, filepath.Join(glob.Quote(filelist.PatternBaseDir(g)), "**", pattern))
			}
		}
	}
	return configkey.SortedUnique(resolved)
}

// stopAtEndIfRequested takes the result of opening a tap that has `follow: true`. With `until: end`, it makes the tap
// stop at the current end of its files.
func stopAtEndIfRequested(tap stream.Tap, err error, env connector.TapEnv) (stream.Tap, error) {
	switch {
	case err != nil || !env.UntilEnd:
		return tap, err
	case env.DataDir == "":
		return nil, &stream.ConfigError{Err: errors.New("until: end leaves unfinished lines and windows to the next run, so it needs --data-dir: " +
			"add that, or leave out follow and until")}
	}
	return follow.StopAtEnd(tap), nil
}

// checkFollowOptions rejects invalid combinations of the keys `follow`, `watch`, `from`, `until`, `deleted`, `changed` and `csv`.
func checkFollowOptions[S any](d *configkey.Decoder, n configkey.Node, _ S, o *connector.TapOptions) error {
	switch keyNodes := configkey.KeyNodes(n); {
	case o.Follow && o.CSV && !o.UntilEnd:
		return d.Errorf(keyNodes["csv"], "tap has csv, which can be combined with follow only if it also has until: end: "+
			"add that, or read a file that grows with {sh: 'tail -n +1 -f PATH', csv: true}")
	case o.Follow && o.Watch:
		return d.Errorf(keyNodes["watch"], "tap has follow, for files that grow, and watch, for files that arrive complete: remove one of them")
	case o.Follow && o.Deleted != "":
		return d.Errorf(keyNodes["deleted"], "tap has deleted, which is for complete files, and follow, for logs that rotate: remove one of them")
	case o.Follow && o.Changed != "":
		return d.Errorf(keyNodes["changed"], "tap has changed, which is for complete files, and follow, for logs that rotate: remove one of them")
	case !o.Follow && keyNodes["from"] != nil:
		return d.Errorf(keyNodes["from"], "tap has from, which sets where following starts: add follow: true, or leave it out")
	case !o.Follow && o.UntilEnd:
		return d.Errorf(keyNodes["until"], "tap has until, which sets where following stops: add follow: true, or leave it out")
	}
	return nil
}

// tapTraits describes a file or glob tap to the planner and to lint, without opening it.
func tapTraits(path string, patterns []string, o connector.TapOptions) connector.TapTraits {
	// `watch` keeps reading new files as they appear, each of which is complete.
	unbounded := o.Follow && !o.UntilEnd || o.Watch
	interleavesFiles := o.Follow && patterns != nil
	// Some of the traits need an explanation:
	//
	//   - Suspends: the tap ends the run although its input has not ended.
	//   - Sharable: the role's nodes can divide the input among them.
	//   - Origin: the tap can add headers that tell where each line came from.
	//   - WholeFiles: the tap can make one record of each file.
	//   - Journals: timing decides the order or grouping of the lines, so record IDs are stable only with a journal, even if
	//     the tap emits no blocks.
	//   - SkipsOld: a first run starts at the current end of the input.
	return connector.TapTraits{
		Endless: unbounded, Suspends: o.UntilEnd, Resumes: true, Rereadable: !unbounded, StableIDs: true, Ordered: !o.Watch && !interleavesFiles,
		Sharable: true, Origin: true, WholeFiles: !o.Follow, Follows: o.Follow, Journals: interleavesFiles || o.UntilEnd || o.Follow && o.Events != nil,
		File: path, Globs: patterns, Exclude: o.Exclude, SkipsOld: o.FromEnd, HasTypes: o.MayReadParquet(),
		Size: func() int64 { return read.InputSize(path, patterns, o.Exclude) },
	}
}

// decodeDirectory decodes the path of a directory tap into the equivalent glob.
func decodeDirectory(d *configkey.Decoder, n configkey.Node, key string) ([]string, error) {
	dir, err := d.Path(n, key)
	return []string{glob.Quote(dir) + "/*"}, err
}

// decodeGlobs decodes and validates a pattern, or a list of them.
func decodeGlobs(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
	return configkey.DecodeList(d, configkey.AsList(n), "glob", "['logs/*.txt']", func(v configkey.Node) (string, error) {
		g, err := decodePattern(d, v)
		if err != nil {
			return "", err
		}
		// A pattern that still contains an unset variable or a placeholder cannot be validated yet.
		if err := glob.Validate(g); err != nil && !d.IsUnresolved(g) {
			return "", d.Errorf(v, "glob: %v", err)
		}
		return g, nil
	})
}

// decodePattern decodes one pattern, expands its variables, and makes it absolute.
//
// A real path may contain characters such as * or [, which must not act as wildcards. They are therefore escaped in the
// path of the pipeline file's directory. They are also escaped in a variable's value, if the literal value names an
// existing file or directory.
func decodePattern(d *configkey.Decoder, n configkey.Node) (string, error) {
	written, err := d.Text(n, "glob")
	if err != nil {
		return "", err
	}
	pattern, err := d.ExpandFunc(n, written, func(before, value, _ string) string {
		if quoted := glob.Quote(value); quoted != value {
			path, _ := glob.LiteralPrefix(before)
			if _, err := os.Lstat(d.ResolvePath(path + value)); err == nil {
				return quoted
			}
		}
		return value
	})
	if err == nil && pattern == "" {
		_, err = d.ExpandedText(n, "glob") // ExpandedText reports that the value is empty.
	}
	if err != nil || filepath.IsAbs(pattern) {
		return pattern, err
	}
	return filepath.Join(glob.Quote(d.Dir), pattern), nil
}

// TextConfigWithExclude returns the configuration of a tap that has the key exclude.
func TextConfigWithExclude(env connector.TapEnv) text.Config {
	return text.WithExclude(env.Text, env.Exclude)
}
