package file

import (
	"errors"
	"os"
	"path/filepath"

	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/read"
	"weir/stream"
)

// TapKind reads or follows one file.
var TapKind = connector.Tap[string]{
	Name:    "file",
	Doc:     "A file to read.",
	Type:    pathType("tap: stdin"),
	Options: connector.TextOptions("follow", "from", "until", "columns", "hive"),
	Check:   checkFollow[string],
	Traits: func(path string, o connector.TapOptions) connector.TapTraits {
		return tapTraits(path, nil, o)
	},
	Open: func(path string, env connector.TapEnv) (stream.Tap, error) {
		if err := refuseStream(path, "tap: stdin"); err != nil {
			return nil, err
		}
		if env.Follow {
			if env.AnyRecords && env.Text.Numbered && env.Events == nil && env.DataDir == "" && !env.Alone {
				env.Text.Block = false // Its successor would have no journal, and single lines need none.
			}
			tap, err := read.NewFollowFileTap(path, env.Text, env.FromEnd)
			return limited(tap, err, env)
		}
		return read.NewFileTap(path, env.Text)
	},
}

var (
	// GlobTapKind reads the files that match patterns.
	GlobTapKind = globKind("glob", "The files that match a pattern. ** is any number of directories.", configkey.NewType(configkey.TextOrListSchema, readGlobs))
	// DirectoryTapKind is another way to write a glob.
	DirectoryTapKind = globKind("directory", "All files of a directory.", configkey.NewType(configkey.TextSchema, readDirectory))
)

func globKind(name, doc string, patterns configkey.Type[[]string]) connector.Tap[[]string] {
	return connector.Tap[[]string]{
		Name:    name,
		Doc:     doc,
		Type:    patterns,
		Options: connector.TextOptions("watch", "follow", "from", "until", "columns", "hive"),
		Check:   checkFollow[[]string],
		Traits:  func(patterns []string, o connector.TapOptions) connector.TapTraits { return tapTraits("", patterns, o) },
		Open: func(patterns []string, env connector.TapEnv) (stream.Tap, error) {
			if env.Follow {
				tap, err := read.NewFollowGlobTap(patterns, env.Text, env.FromEnd)
				return limited(tap, err, env)
			}
			return read.NewGlobTap(patterns, env.Text)
		},
	}
}

// limited applies until to the result of opening a tap with follow.
func limited(tap stream.Tap, err error, env connector.TapEnv) (stream.Tap, error) {
	switch {
	case err != nil || !env.UntilEnd:
		return tap, err
	case env.DataDir == "":
		return nil, &stream.ConfigError{Err: errors.New("until: end leaves what is open to the next run, so it needs --data-dir: " +
			"add that, or leave out follow and until")}
	}
	return read.StopAtEnd(tap), nil
}

func checkFollow[S any](d *configkey.Decoder, n configkey.Node, _ S, o *connector.TapOptions) error {
	switch seen := configkey.KeyNodes(n); {
	case o.Follow && o.CSV && !o.UntilEnd:
		return d.Errorf(seen["csv"], "tap has csv, which goes with follow only beside until: end: "+
			"add that, or read a file that grows by {sh: 'tail -n +1 -f PATH', csv: true}")
	case o.Follow && o.Watch:
		return d.Errorf(seen["watch"], "tap has follow, for files that grow, and watch, for files that come complete: leave one out")
	case !o.Follow && seen["from"] != nil:
		return d.Errorf(seen["from"], "tap has from, which says where a followed file begins: add follow: true, or leave it out")
	case !o.Follow && o.UntilEnd:
		return d.Errorf(seen["until"], "tap has until, which says where a followed file ends: add follow: true, or leave it out")
	}
	return nil
}

func tapTraits(path string, patterns []string, o connector.TapOptions) connector.TapTraits {
	endless := o.Follow && !o.UntilEnd || o.Watch
	takesTurns := o.Follow && patterns != nil
	return connector.TapTraits{
		Endless: endless, Suspends: o.UntilEnd, Resumes: true, Rereadable: !endless, StableIDs: true, Ordered: !o.Watch && !takesTurns,
		Sharable: true, Origin: true, WholeFiles: !o.Follow, Follows: o.Follow, Journals: takesTurns || o.UntilEnd || o.Follow && o.Events != nil,
		File: path, Globs: patterns, SkipsOld: o.FromEnd,
		Size: func() int64 { return read.InputSize(path, patterns) },
	}
}

func readDirectory(d *configkey.Decoder, n configkey.Node, key string) ([]string, error) {
	dir, err := d.Path(n, key)
	return []string{glob.Quote(dir) + "/*"}, err
}

// readGlobs reads a pattern or a list of them.
func readGlobs(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
	return configkey.DecodeList(d, configkey.AsList(n), "glob", "['logs/*.txt']", func(v configkey.Node) (string, error) {
		g, err := readPattern(d, v)
		if err != nil {
			return "", err
		}
		if err := glob.Validate(g); err != nil && !d.IsUnresolved(g) {
			return "", d.Errorf(v, "glob: %v", err)
		}
		return g, nil
	})
}

// readPattern reads one pattern. The name of the file's directory is no pattern, nor is a variable's value that names a directory or a file.
func readPattern(d *configkey.Decoder, n configkey.Node) (string, error) {
	text, err := d.Text(n, "glob")
	if err != nil {
		return "", err
	}
	pattern, err := d.ExpandFunc(n, text, func(before, value, _ string) string {
		if quoted := glob.Quote(value); quoted != value {
			path, _ := glob.LiteralPrefix(before)
			if _, err := os.Lstat(d.ResolvePath(path + value)); err == nil {
				return quoted
			}
		}
		return value
	})
	if err == nil && pattern == "" {
		_, err = d.ExpandedText(n, "glob") // it says that the value is empty
	}
	if err != nil || filepath.IsAbs(pattern) {
		return pattern, err
	}
	return filepath.Join(glob.Quote(d.Dir), pattern), nil
}
