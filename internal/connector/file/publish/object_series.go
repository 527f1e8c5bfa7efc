package publish

// A run that replaces numbered objects builds the new ones under a hidden prefix, as it builds files in a hidden directory. Its
// publication copies them to numbers that are free, and only then removes the old ones. No object is ever overwritten.

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/connector/fileseries"
	"weir/internal/connector/filetable"
)

// An ObjectSeries is the output of a sink whose address has {n}.
type ObjectSeries struct {
	Template string // the address, with all its placeholders
	Owner    string // the filetable.Table.OwnerID of the data directory
}

// root returns the part of the address that all objects share, up to its last slash.
func (o ObjectSeries) root() string {
	fixed, _, _ := strings.Cut(o.Template, "{")
	return fixed[:strings.LastIndex(fixed, "/")+1]
}

// hiddenPrefix is below the root, where the sink is known to have the right to write.
func (o ObjectSeries) hiddenPrefix() string {
	return fmt.Sprintf("%s.weir.%016x.next/", o.root(), xxh3.HashString(o.Owner+" "+o.Template))
}

// marker is an empty object, which shows that nobody has deleted the hidden prefix.
func (o ObjectSeries) marker() string { return o.hiddenPrefix() + ".weir.staged" }

// StagedTemplate returns the address under which the sink writes while it is staged.
func (o ObjectSeries) StagedTemplate() string { return o.hiddenPrefix() + o.Template[len(o.root()):] }

// IsStaged reports whether PrepareStaging has been called since the last DiscardStaging.
func (o ObjectSeries) IsStaged() (bool, error) {
	marker, err := statIfExists(context.Background(), o.marker())
	return marker.Address != "", objectError(o.hiddenPrefix(), err)
}

// PrepareStaging empties the hidden prefix, and marks it.
func (o ObjectSeries) PrepareStaging() error {
	if err := o.DiscardStaging(); err != nil {
		return err
	}
	return objectError(o.hiddenPrefix(), objects().Upload(context.Background(), os.DevNull, Object{Address: o.marker()}))
}

// DiscardStaging removes what a run has built and not published.
func (o ObjectSeries) DiscardStaging() error { return removePrefix(o.hiddenPrefix()) }

// describe returns the listed objects that fit a template, with their metadata, in the order of their numbers.
func describe(listed []Object, template string) ([]Object, error) {
	numberOf := fileseries.Series{Name: template}.Numbers()
	series := slices.DeleteFunc(slices.Clone(listed), func(o Object) bool { return numberOf(o.Address) == 0 })
	slices.SortStableFunc(series, func(a, b Object) int { return cmp.Compare(numberOf(a.Address), numberOf(b.Address)) })
	err := forEach(series, func(ctx context.Context, o *Object) (err error) {
		*o, err = statIfExists(ctx, o.Address)
		return err
	})
	return slices.DeleteFunc(series, func(o Object) bool { return o.Address == "" }), err
}

// HasUnmarkedObjects reports whether release 0.12.0 or an earlier one has written some of the objects, so that nobody can tell for
// which data directory.
func (o ObjectSeries) HasUnmarkedObjects() (bool, error) {
	listed, err := objects().List(context.Background(), o.root())
	if err == nil {
		listed, err = describe(listed, o.Template)
	}
	return slices.ContainsFunc(listed, func(old Object) bool { return old.Token != "" && old.Mark == "" }), objectError(o.root(), err)
}

// PlanPublication returns what replaces the owner's objects by the staged ones. It changes nothing. With keepsCopies, the old
// objects stay as .NAME.1, or with showsCopies as NAME.1.
func (o ObjectSeries) PlanPublication(keepsCopies, showsCopies bool) (p Publication, _ error) {
	listed, err := objects().List(context.Background(), o.root())
	var old, staged []Object
	if err == nil {
		old, err = describe(listed, o.Template)
	}
	if err == nil {
		staged, err = describe(listed, o.StagedTemplate())
	}
	exists := make(map[string]bool)
	for _, object := range listed {
		exists[object.Address] = true
	}
	if err == nil && !exists[o.marker()] {
		err = ErrLost
	}
	if err != nil {
		return p, objectError(o.Template, err)
	}
	series, number := fileseries.Series{Name: o.Template}, int64(0)
	if len(old) > 0 {
		number = series.Numbers()(old[len(old)-1].Address)
	}
	renumber := series.Renumberer()
	for _, object := range staged {
		number++
		p.Steps = append(p.Steps, o.stepFor(object, renumber(o.root()+strings.TrimPrefix(object.Address, o.hiddenPrefix()), number)))
	}
	old = slices.DeleteFunc(old, func(object Object) bool { return !object.IsOwnedBy(o.Owner) })
	for _, object := range old {
		step := o.stepFor(object, "")
		if step.IsBackup = keepsCopies; keepsCopies {
			dir, name := path.Split(object.Address)
			step.To = dir + BackupPath(name, !showsCopies, func(backup string) bool { return exists[dir+backup] })
		}
		p.Steps = append(p.Steps, step)
	}
	if last := len(p.Steps) - 1; len(old) > 0 && keepsCopies {
		p.Notes = []string{fmt.Sprintf("keeps the earlier objects under names such as %s, since some of their input may no longer exist", p.Steps[last].To)}
	} else if len(old) > 0 {
		p.Notes = []string{fmt.Sprintf("removes the objects that earlier runs have written as %s, %d in all", series.Shown(), len(old))}
	}
	p.StagingDirs = []string{o.hiddenPrefix()}
	return p, nil
}

func (o ObjectSeries) stepFor(from Object, to string) Step {
	return Step{From: from.Address, To: to, Stamp: filetable.Stamp{Size: from.Size}, ETag: from.ETag, Token: from.Token, Owner: o.Owner}
}
