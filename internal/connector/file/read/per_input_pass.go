package read

// This file plans the passes of a tap whose rows go to sinks with {input}. The file table alone decides what such a pass reads:
// a file is done if its row has its content, and each sink has an output of that version. Any other file is read from its start.
// The read history is still kept, for inspections and for lag.
//
// Package perinput logs the files that have begun. A resumed pass reads only those, under the same record IDs, and leaves the
// others to the next generation. If one of them has changed, all unfinished files start over.

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
	"weir/stream"
)

func (t *filesTap) perInputSinks() *text.PerInputSinks { return text.TrackingOf(t.Config).PerInput }
func (t *filesTap) hasPerInputSinks() bool             { return t.perInputSinks() != nil }

// logsInputs reports whether the tap has sinks with {input}, and was not opened merely to be inspected.
func (t *filesTap) logsInputs() bool {
	return t.hasPerInputSinks() && text.TrackingOf(t.Config).Table != nil
}

func (t *filesTap) perInput() perinput.Tap {
	table, role := t.table()
	return perinput.Tap{Table: table, Role: role, Sinks: t.perInputSinks()}
}

// inputName returns the value of {input} for a file.
func (t *filesTap) inputName(path string) string { return perinput.Name(t.relativeDir(path), path) }

// loadPerInputRows fills in p.rows.
func (p *pass) loadPerInputRows(tx *filetable.Tx) {
	tap := p.tap.perInput()
	for _, f := range p.files {
		row := tableRow{Input: tx.Input(tap.Role, f.Path)}
		row.hasOutputs = tap.HasOutputs(tx, f.Path, p.tap.inputName(f.Path), row.Input)
		row.overridesHistory = !row.hasOutputs || row.Fingerprint != f.Hash()
		p.rows[f.Path] = row
	}
}

// startLoggedPass plans a new generation, and returns its reader.
func (t incrementalTap) startLoggedPass(ctx context.Context, partition string, start filepos.Position) (stream.Reader, error) {
	abandoned, err := t.perInput().Abandon(ctx)
	if err != nil {
		return nil, err
	}
	p, err := t.newMatchedPass(ctx, partition, "")
	if err != nil {
		return nil, err
	}
	// Without a history, the pipeline is new or has started over, unless its first generation was abandoned before any checkpoint.
	if len(t.history) == 0 && (abandoned == nil || !text.TrackingOf(t.Config).IsComplete) {
		if _, _, err = t.listPartition(partition, false, true); err != nil && t.perInput().KeepsEarlierOutputs() { // true requires a match.
			err = nil
		}
		err, abandoned = errors.Join(err, p.forgetRows()), nil
	}
	if err == nil {
		err = p.planDueFiles(ctx, abandoned)
	}
	if err == nil {
		err = p.leaveOutDamaged()
	}
	if err != nil {
		return nil, err
	}
	generation, err := t.perInput().Start(connector.FirstID(ctx))
	if err != nil {
		return nil, err
	}
	return t.newLoggingReader(p, generation, filepos.Position{RuleHash: start.RuleHash})
}

func (t incrementalTap) newMatchedPass(ctx context.Context, partition, currentName string) (*pass, error) {
	p, _, err := t.newPass(partition, t.history, true, currentName) // true lists the files afresh.
	if err != nil {
		return nil, err
	}
	return p, p.matchEntries(ctx)
}

// planDueFiles adds a task for each candidate that is not done, and whose outputs belong to no other file. begun has the files
// of an abandoned generation.
func (p *pass) planDueFiles(ctx context.Context, begun map[string]bool) error {
	isListed := func(path string) bool {
		_, found := p.rows[path]
		return found
	}
	claims, err := p.tap.perInput().LoadClaims(isListed, p.tap.inputName)
	if err != nil {
		return err
	}
	for path := range begun {
		if !isListed(path) {
			text.Logger(p.tap.Config).Warn("a file was removed before it was finished, and gets no new output", "file", path)
		}
	}
	for _, f := range p.candidates {
		row := p.rows[f.Path]
		e, isKnown := p.history.Files[f.PathHash]
		p.ageCutoff = max(p.ageCutoff, f.Ctime)
		if row.hasOutputs && f.IsRegular && (row.Fingerprint == f.Hash() || p.hasContentOf(ctx, f, row.Input)) {
			p.history.Files[f.PathHash], row.Fingerprint = f.NewEntry(row.Size, row.CRC), f.Hash()
			p.rowWriter.put(f.Path, row.Input)
			continue
		}
		if err := claims.Add(f.Path); err != nil {
			p.tap.WarnUnreadable(f.Path, err)
			p.tap.setUnreadable(p.partition, f.Path, err)
			continue
		}
		task := fileTask{File: f, replaced: row.hasOutputs, isRedone: row.Status != 0}
		// The user has asked for a Redo, and has confirmed its side effects.
		task.isRepeated = row.Status != filetable.Redo && (isKnown || begun[f.Path] || row.Status != 0)
		if task.replaced && isKnown {
			p.addDeparted(e)
		}
		p.tasks = append(p.tasks, task)
	}
	p.initDigests()
	return context.Cause(ctx)
}

// hasContentOf reports whether a file with another fingerprint still has the text and the columns that a row describes. A file
// that cannot be compared is read, which reports the error.
func (p *pass) hasContentOf(ctx context.Context, f filelist.File, row filetable.Input) bool {
	e := filepos.Entry{Size: row.Size, CRC: row.CRC}
	prefix, err := inputfile.ScanRecordedPrefix(ctx, p.tap.Config, p.storeView, f.Path, e)
	if err != nil || !prefix.Matches(e) || len(prefix.Lookahead) > 0 || prefix.Damaged {
		return false
	}
	schema, err := p.schemaOf(ctx, f)
	return err == nil && xxh3.Hash(schema) == row.Digest
}

// schemaOf returns the connector.InputTable of a Parquet file as JSON, if a sink needs them.
func (p *pass) schemaOf(ctx context.Context, f filelist.File) ([]byte, error) {
	if !p.tap.perInputSinks().NeedSchemas {
		return nil, nil
	}
	view := p.tap.newObjectView([]filelist.File{f})
	if view != nil {
		view.Context = ctx
		defer view.Close()
	}
	tables, err := inputfile.Describe(p.tap.Config, view, f.Path)
	if len(tables) == 0 {
		return nil, err
	}
	tables[0].Name = "" // Files with the same columns get the same encoding.
	return json.Marshal(tables[0])
}

// resumeLoggedPass returns a reader of the logged files from a position on. With fromStart, it reads all of them, and from is
// the position after the first record.
func (t incrementalTap) resumeLoggedPass(ctx context.Context, partition string, from filepos.Position, fromStart bool) (stream.Reader, error) {
	generation, err := t.perInput().Resume(connector.FirstID(ctx))
	if err != nil {
		return nil, err
	}
	p, err := t.newMatchedPass(ctx, partition, from.Name)
	if err == nil && !fromStart {
		checkpoint := t.withFileName(from)
		err = generation.SkipTo(checkpoint.Path(), checkpoint.Offset == 0)
	}
	if err == nil {
		err = p.planLoggedFiles(generation.Remaining())
	}
	if err != nil {
		return nil, errors.Join(err, generation.Close())
	}
	p.isResumed, p.ageCutoff = true, from.AgeCutoff
	if fromStart {
		from = filepos.Position{RuleHash: from.RuleHash}
	} else if from.Offset > 0 {
		p.tasks[0].from = filepos.ChecksummedOffset{Offset: from.Offset, TrailingSum: from.TrailingSum,
			FullCRC: from.PassProgress().FullCRC, EventOverlap: from.EventOverlap}
	}
	return t.newLoggingReader(p, generation, from)
}

// planLoggedFiles adds a task for each of the inputs, which must be unchanged. The last ones may be gone instead, since the
// record IDs of the others do not depend on them. The end of the generation abandons those.
func (p *pass) planLoggedFiles(inputs []perinput.File) error {
	listed := make(map[string]filelist.File, len(p.files))
	for _, f := range p.files {
		listed[f.Path] = f
	}
	for len(inputs) > 1 && listed[inputs[len(inputs)-1].Path].Path == "" {
		inputs = inputs[:len(inputs)-1]
	}
	for _, in := range inputs {
		f := listed[in.Path]
		if !f.IsRegular || f.Hash() != in.Fingerprint {
			return connector.RoutineReset(in.Path + " has changed, so the unfinished files start over")
		}
		if f.Object == nil {
			f.RotationIdentity = filelist.RotationIdentityOf(f)
		}
		p.tasks = append(p.tasks, fileTask{File: f, isRedone: p.rows[f.Path].Status != 0})
	}
	p.initDigests()
	return nil
}
