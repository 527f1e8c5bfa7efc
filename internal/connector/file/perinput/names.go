package perinput

// This file decides which outputs belong to which input.

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/filetable"
)

// Name returns the value of {input} for a file: relativeDir, and the file's name without the extensions of its compression and
// its format.
func Name(relativeDir, path string) string {
	stem := func(name string) string {
		if ext := filepath.Ext(name); strings.Trim(strings.TrimSuffix(name, ext), ".") != "" {
			return strings.TrimSuffix(name, ext)
		}
		return name
	}
	name := filepath.Base(path)
	if fileformat.Compression(name) != "" {
		name = stem(name)
	}
	return filepath.Join(relativeDir, stem(name))
}

// outputsOf returns the path of the output in each sink for a value of {input}.
func (t Tap) outputsOf(name string) (locations []string) {
	for _, template := range t.Sinks.Templates {
		locations = append(locations, fileseries.WithInput(template, name))
	}
	return locations
}

// HasOutputs reports whether each sink has an output of the version of a file that row describes. name is its value of {input}.
func (t Tap) HasOutputs(tx *filetable.Tx, path, name string, row filetable.Input) bool {
	return row.Status == filetable.Done && !slices.ContainsFunc(t.outputsOf(name), func(location string) bool {
		out, _ := tx.Output(location)
		return out.Source != path || out.ReadAt != row.ReadAt
	})
}

// KeepsEarlierOutputs reports whether the tap has `deleted: keep`, and its pipeline has outputs with {input}.
func (t Tap) KeepsEarlierOutputs() (hasOutputs bool) {
	if !t.Sinks.KeepsDeleted {
		return false
	}
	err := t.Table.View(func(tx *filetable.Tx) {
		hasOutputs = len(tx.AllOutputs(func(out filetable.Output) bool { return out.IsPerInput })) > 0
	})
	return err == nil && hasOutputs
}

// Claims keeps the files of a generation from replacing each other's outputs, those of earlier files, and the inputs.
type Claims struct {
	tap      Tap
	isListed func(path string) bool
	nameOf   func(path string) string
	owners   map[string][]filetable.Output // by the filetable.FoldName of their locations
}

// LoadClaims starts from the outputs in the table. isListed reports whether the tap finds a file, and nameOf returns the Name
// of such a file.
func (t Tap) LoadClaims(isListed func(path string) bool, nameOf func(path string) string) (Claims, error) {
	c := Claims{t, isListed, nameOf, make(map[string][]filetable.Output)}
	keepsName := func(out filetable.Output) bool {
		if isListed(out.Source) { // After an edit of the pattern, the file may have another name.
			return slices.Contains(t.outputsOf(nameOf(out.Source)), out.Location)
		}
		return out.IsPerInput && !out.IsObsolete && !t.Sinks.FreesNames && (publish.IsObject(out.Location) || !isMissing(out.Location))
	}
	return c, t.Table.View(func(tx *filetable.Tx) {
		for _, out := range tx.AllOutputs(keepsName) {
			c.addOwner(out)
		}
	})
}

func (c Claims) addOwner(out filetable.Output) {
	key := filetable.FoldName(out.Location)
	c.owners[key] = append(c.owners[key], out)
}

// Add claims the outputs of a file, or returns why the file must not be read.
func (c Claims) Add(path string) error {
	locations := c.tap.outputsOf(c.nameOf(path))
	for _, location := range locations {
		if c.isListed(location) {
			return fmt.Errorf("its output would replace the input %s: write the outputs to another directory", location)
		}
		for _, other := range c.owners[filetable.FoldName(location)] {
			isTaken := other.Source != path && (other.Location == location || ignoresCase(location))
			// An object is looked up only now, because each lookup is a request.
			if isTaken && (!publish.IsObject(location) || c.isListed(other.Source) || !publish.IsGone(location)) {
				return fmt.Errorf("its output %s belongs to %s: rename or exclude one of the two, "+
					"or delete that output if the other is gone", location, other.Source)
			}
		}
	}
	for _, location := range locations {
		c.addOwner(filetable.Output{Location: location, Source: path})
	}
	return nil
}

// ignoresCase reports whether the disk of a path, which need not exist, takes names that differ in letter case for one.
func ignoresCase(path string) bool {
	for ; !publish.IsObject(path) && path != filepath.Dir(path); path = filepath.Dir(path) {
		name := filepath.Base(path)
		if info, err := os.Lstat(path); err == nil && strings.ToUpper(name) != name {
			other, err := os.Lstat(filepath.Join(filepath.Dir(path), strings.ToUpper(name)))
			return err == nil && os.SameFile(info, other)
		}
	}
	return false
}

// isMissing reports whether no file can be found at path.
func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return err != nil && filepath.IsAbs(path)
}
