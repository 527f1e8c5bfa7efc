package perinput

// A sink with {input} cannot tell whether a new output lacks rows because their lines have failed. With a data directory, it
// therefore withholds every output that would replace rows: it moves the file next to its location, under a hidden name, and
// records its stamp in the file table. The run publishes it once the dead letters are known, and while no node runs.

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/filetable"
)

func withheldPath(table *filetable.Table, location string) string {
	if publish.IsObject(location) {
		return objectPrefix(table.PerInputDir(), location) + ".withheld"
	}
	return publish.HiddenSibling(location, ".withheld")
}

// WithheldStep returns the step that publishes the result which an output has withheld.
func WithheldStep(table *filetable.Table, out filetable.Output) publish.Step {
	if out.HasNoFile {
		return publish.Step{From: out.Location}
	}
	return publish.Step{From: withheldPath(table, out.Location), To: out.Location, Stamp: out.Result.Stamp}
}

// RemoveWithheldFile deletes the withheld file of a location, if there is one.
func RemoveWithheldFile(table *filetable.Table, location string) error {
	if err := os.Remove(withheldPath(table, location)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// migrateWithheld gives a file to an empty result that release 0.11.0 has withheld in the table.
func migrateWithheld(table *filetable.Table, out filetable.Output) (filetable.Output, error) {
	content := out.EmptyContent
	out.Result, out.EmptyContent = filetable.Result{IsStored: true, HasNoRows: true}, ""
	if out.HasNoFile {
		return out, nil
	}
	path := withheldPath(table, out.Location)
	f, err := os.Create(path)
	if err == nil {
		err = atomicfile.WriteAndClose(f, []byte(content), true)
	}
	if errors.Is(err, fs.ErrNotExist) { // The directory of the output is gone, so the result counts as lost.
		return out, nil
	} else if err != nil {
		return out, err
	}
	move, err := publish.NewMove(path, out.Location)
	out.Result.Stamp = move.Stamp
	return out, err
}

// Outputs returns the outputs of the sinks with {input} that satisfy keep, unless they are obsolete.
func Outputs(table *filetable.Table, keep func(filetable.Output) bool) (outputs []filetable.Output, _ error) {
	err := table.View(func(tx *filetable.Tx) {
		outputs = tx.AllOutputs(func(out filetable.Output) bool { return out.IsPerInput && !out.IsObsolete && keep(out) })
	})
	for i := 0; i < len(outputs) && err == nil; i++ {
		if outputs[i].AwaitsCheck && !outputs[i].Result.IsStored {
			if outputs[i], err = migrateWithheld(table, outputs[i]); err == nil {
				err = PutOutputs(table, outputs[i:i+1])
			}
		}
	}
	return outputs, err
}

// PutOutputs stores outputs in the file table.
func PutOutputs(table *filetable.Table, outputs []filetable.Output) error {
	if len(outputs) == 0 {
		return nil
	}
	return table.Update(func(tx *filetable.Tx) {
		for _, out := range outputs {
			tx.PutOutput(out)
		}
	})
}

// PublishWithheld replaces outputs by their withheld results. It discards the results that are lost, so that an update makes them
// again, and returns their outputs. After a crash or an error, it can be repeated.
func PublishWithheld(table *filetable.Table, outputs []filetable.Output) (lost []filetable.Output, _ error) {
	var all publish.Publication
	var published []filetable.Output
	for _, out := range outputs {
		step := WithheldStep(table, out)
		if publish.IsObject(out.Location) {
			var err error
			if step.Owner, err = table.OwnerID(); err != nil {
				return nil, err
			}
		}
		if errors.Is(publish.Publication{Steps: []publish.Step{step}}.Check(), publish.ErrLost) {
			lost = append(lost, out)
			continue
		}
		out.HasNoRows, out.IsWithheld, out.AwaitsCheck, out.Result = out.Result.HasNoRows, false, false, filetable.Result{}
		all.Steps, published = append(all.Steps, step), append(published, out)
	}
	if err := all.Apply(); err != nil {
		return nil, publish.WithRemedy(err)
	}
	if err := PutOutputs(table, published); err != nil {
		return lost, err
	}
	return lost, DiscardWithheld(table, lost)
}

// DiscardWithheld leaves withheld outputs as they are until their inputs are redone.
func DiscardWithheld(table *filetable.Table, outputs []filetable.Output) error {
	outputs = slices.Clone(outputs)
	for i, out := range outputs {
		if err := RemoveWithheldFile(table, out.Location); err != nil {
			return publish.WithRemedy(err)
		}
		outputs[i].AwaitsCheck, outputs[i].HasNoFile, outputs[i].Result = false, false, filetable.Result{}
	}
	return PutOutputs(table, outputs)
}
