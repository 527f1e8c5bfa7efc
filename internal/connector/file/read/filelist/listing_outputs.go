package filelist

import (
	"log/slog"
	"path/filepath"
	"regexp"
	"slices"

	"weir/internal/base/glob"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
)

// withoutSinkOutputs returns the matches that no directory sink of the pipeline has written.
//
// The file table says which those are. A file that has replaced its own input stays, since the user may save a new version
// there. A tap whose table may lack outputs also skips the names that a sink can produce, as it does for file sinks.
func (t *Lister) withoutSinkOutputs(log *slog.Logger, matches []Match) (_ []Match, err error) {
	tracking := text.TrackingOf(t.Config)
	if len(tracking.OutputPatterns) == 0 || len(matches) == 0 {
		return matches, nil
	}
	matches = slices.Clone(matches)
	if tracking.Table != nil {
		err = tracking.Table.View(func(tx *filetable.Tx) {
			matches = slices.DeleteFunc(matches, func(m Match) bool {
				out, found := tx.Output(m.Path)
				return found && out.Source != m.Path
			})
		})
	}
	if tracking.IsComplete {
		return matches, err
	}
	outputs := glob.NewSubtrees(slices.DeleteFunc(slices.Clone(tracking.OutputPatterns), t.hidesTypicalInput))
	isOutput := func(m Match) bool { return !m.isLiteral && outputs.Contains(m.Path) && !isDir(m.Path) }
	if i := slices.IndexFunc(matches, isOutput); i >= 0 {
		log.Warn("skipping the files that are named like the pipeline's output: weir run --data-dir tells them apart", "first", matches[i].Path)
	}
	return slices.DeleteFunc(matches, isOutput), err
}

// wildcardRE matches a wildcard in one segment of a pattern.
var wildcardRE = regexp.MustCompile(`[*?]+|\[.*?\]`)

// hidesTypicalInput reports whether the pattern of a sink's names covers the tap's input itself, as it does if the sink
// writes {dir}/{name} into a directory above that input.
func (t *Lister) hidesTypicalInput(outputPattern string) bool {
	outputs := glob.NewSubtrees([]string{outputPattern})
	return slices.ContainsFunc(t.Patterns, func(pattern string) bool {
		words, _ := glob.ExpandBraces(pattern) // The pattern has been validated.
		return slices.ContainsFunc(words, func(word string) bool {
			return outputs.Contains(filepath.Join(PatternBaseDir(word), wildcardRE.ReplaceAllString(filepath.Base(word), "x")))
		})
	})
}
