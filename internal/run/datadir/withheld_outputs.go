package datadir

// This file publishes or discards the results that a sink with {input} has withheld (write/input_withheld.go). No node may use
// the file table meanwhile.

import (
	"cmp"
	"errors"
	"slices"

	"weir/internal/connector/file/perinput"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/filetable"
)

// PerInputOutputs returns the outputs of the sinks with {input} that satisfy keep, unless they are obsolete.
func (d *Dir) PerInputOutputs(keep func(filetable.Output) bool) (outputs []filetable.Output, _ error) {
	err := d.FileTable().View(func(tx *filetable.Tx) {
		outputs = tx.AllOutputs(func(out filetable.Output) bool { return out.IsPerInput && !out.IsObsolete && keep(out) })
	})
	for i := 0; i < len(outputs) && err == nil; i++ {
		if outputs[i].AwaitsCheck && !outputs[i].Result.IsStored {
			if outputs[i], err = perinput.MigrateWithheld(outputs[i]); err == nil {
				err = d.PutOutputs(outputs[i : i+1])
			}
		}
	}
	return outputs, err
}

// PutOutputs stores outputs in the file table.
func (d *Dir) PutOutputs(outputs []filetable.Output) error {
	if len(outputs) == 0 {
		return nil
	}
	return d.FileTable().Update(func(tx *filetable.Tx) {
		for _, out := range outputs {
			tx.PutOutput(out)
		}
	})
}

// PublishWithheld replaces outputs by their withheld results. It discards the results that are lost, so that an update makes them
// again, and returns their outputs. After a crash or an error, it can be repeated.
func (d *Dir) PublishWithheld(outputs []filetable.Output) (lost []filetable.Output, _ error) {
	var all publish.Publication
	var published []filetable.Output
	for _, out := range outputs {
		step := perinput.WithheldStep(out)
		if errors.Is(publish.Publication{Steps: []publish.Step{step}}.Check(), publish.ErrLost) {
			lost = append(lost, out)
			continue
		}
		out.HasNoRows, out.IsWithheld, out.AwaitsCheck, out.Result = out.Result.HasNoRows, false, false, filetable.Result{}
		all.Steps, published = append(all.Steps, step), append(published, out)
	}
	if err := all.Apply(); err != nil {
		return nil, PublishError(err)
	}
	return lost, cmp.Or(d.PutOutputs(published), d.DiscardWithheld(lost))
}

// DiscardWithheld leaves withheld outputs as they are until their inputs are redone.
func (d *Dir) DiscardWithheld(outputs []filetable.Output) error {
	outputs = slices.Clone(outputs)
	for i, out := range outputs {
		if err := perinput.DiscardWithheld(out.Location); err != nil {
			return PublishError(err)
		}
		outputs[i].AwaitsCheck, outputs[i].HasNoFile, outputs[i].Result = false, false, filetable.Result{}
	}
	return d.PutOutputs(outputs)
}
