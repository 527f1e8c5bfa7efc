package read

// This file plans the passes of a tap whose rows go to sinks with {input}. The file table alone decides what such a pass reads:
// a file is done if its row has its content, and each sink has an output of that version. Any other file is read from its start.
// The read history is still kept, for inspections and for lag.
//
// The generation's filetable.InputLog lists the files that have begun. A resumed pass reads only those, under the same record
// IDs, and leaves the others to the next generation. If one of them has changed, all unfinished files start over.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/fileseries"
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

// inputName returns the value of {input} for a file: its relativeDir, and its name without the extensions of its compression
// and its format.
func (t *filesTap) inputName(path string) string {
	stem := func(name string) string {
		if ext := filepath.Ext(name); strings.Trim(strings.TrimSuffix(name, ext), ".") != "" {
			return strings.TrimSuffix(name, ext)
		}
		return name
	}
	name := filepath.Base(path)
	if text.CompressionByName(name) != "" {
		name = stem(name)
	}
	return filepath.Join(t.relativeDir(path), stem(name))
}

// outputsOf returns the path of a file's output in each sink.
func (t *filesTap) outputsOf(path string) (locations []string) {
	name := t.inputName(path)
	for _, template := range t.perInputSinks().Templates {
		locations = append(locations, fileseries.WithInput(template, name))
	}
	return locations
}

// loadPerInputRows fills in p.rows.
func (p *pass) loadPerInputRows(tx *filetable.Tx) {
	_, role := p.tap.table()
	for _, f := range p.files {
		row := tableRow{Input: tx.Input(role, f.Path)}
		row.hasOutputs = row.Status == filetable.Done && !slices.ContainsFunc(p.tap.outputsOf(f.Path), func(location string) bool {
			out, _ := tx.Output(location)
			return out.Source != f.Path || out.ReadAt != row.ReadAt
		})
		row.overridesHistory = !row.hasOutputs || row.Fingerprint != f.Hash()
		p.rows[f.Path] = row
	}
}

// startLoggedPass plans a new generation, and returns its reader.
func (t incrementalTap) startLoggedPass(ctx context.Context, partition string, start filepos.Position) (stream.Reader, error) {
	abandoned, err := t.abandonGeneration(ctx)
	if err != nil {
		return nil, err
	}
	p, err := t.newMatchedPass(ctx, partition, "")
	if err != nil {
		return nil, err
	}
	// Without a history, the pipeline is new or has started over, unless its first generation was abandoned before any checkpoint.
	if len(t.history) == 0 && (abandoned == nil || !text.TrackingOf(t.Config).IsComplete) {
		if _, _, err = t.listPartition(partition, false, true); err != nil && t.keepsEarlierOutputs() { // true requires a match.
			err = nil
		}
		err, abandoned = errors.Join(err, p.forgetRows()), nil
	}
	if err == nil {
		err = p.planDueFiles(ctx, abandoned)
	}
	if err != nil {
		return nil, err
	}
	table, role := t.table()
	sinks := t.perInputSinks()
	log, err := table.CreateLog(role, filetable.LogHeader{Gen: connector.FirstID(ctx).Gen, Sinks: sinks.Roles, SettingsDigest: sinks.SettingsDigest})
	if err != nil {
		return nil, fmt.Errorf("start the log of input files: %w", err)
	}
	return t.newLoggingReader(ctx, p, log, 0, filepos.Position{RuleHash: start.RuleHash})
}

// keepsEarlierOutputs reports whether the tap has `deleted: keep`, and its pipeline has outputs with {input}.
func (t *filesTap) keepsEarlierOutputs() (hasOutputs bool) {
	if !t.perInputSinks().KeepsDeleted {
		return false
	}
	table, _ := t.table()
	err := table.View(func(tx *filetable.Tx) {
		hasOutputs = len(tx.AllOutputs(func(out filetable.Output) bool { return out.IsPerInput })) > 0
	})
	return err == nil && hasOutputs
}

func (t incrementalTap) newMatchedPass(ctx context.Context, partition, currentName string) (*pass, error) {
	p, _, err := t.newPass(partition, t.history, true, currentName) // true lists the files afresh.
	if err != nil {
		return nil, err
	}
	return p, p.matchEntries(ctx)
}

// abandonGeneration retires the log of an unfinished generation, once the sinks have published its acked files. It returns the
// paths of the files that had begun and are not finished, or nil if there is no such log.
func (t *filesTap) abandonGeneration(ctx context.Context) (begun map[string]bool, _ error) {
	table, role := t.table()
	log, err := table.OpenLog(role)
	if log == nil {
		return nil, err
	}
	defer log.Close()                                           // Retire has synced the log.
	if log.SettingsDigest == t.perInputSinks().SettingsDigest { // Edited sinks ignore the log.
		if err := waitForSinks(ctx, log); err != nil {
			return nil, err
		}
	}
	begun = make(map[string]bool)
	for _, in := range log.Inputs {
		if !log.IsFinished(in) || in.IsLost {
			begun[in.Path] = true
		}
	}
	return begun, log.Retire()
}

// planDueFiles adds a task for each candidate that is not done, and whose outputs belong to no other file. begun has the files
// of an abandoned generation.
func (p *pass) planDueFiles(ctx context.Context, begun map[string]bool) error {
	owners, err := p.loadOutputOwners()
	if err != nil {
		return err
	}
	for path := range begun {
		if _, isListed := p.rows[path]; !isListed {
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
		if err := p.claimOutputs(f.Path, owners); err != nil {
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

// outputOwners has the outputs that belong to some input, by the filetable.FoldName of their locations.
type outputOwners map[string][]filetable.Output

// loadOutputOwners returns the outputs in the table that no other file may replace.
func (p *pass) loadOutputOwners() (outputOwners, error) {
	owners := make(outputOwners)
	table, _ := p.tap.table()
	keepsName := func(out filetable.Output) bool {
		if _, isListed := p.rows[out.Source]; isListed { // After an edit of the pattern, the file may have another name.
			return slices.Contains(p.tap.outputsOf(out.Source), out.Location)
		}
		return out.IsPerInput && !out.IsObsolete && !p.tap.perInputSinks().FreesNames && !isMissing(out.Location)
	}
	return owners, table.View(func(tx *filetable.Tx) {
		for _, out := range tx.AllOutputs(keepsName) {
			key := filetable.FoldName(out.Location)
			owners[key] = append(owners[key], out)
		}
	})
}

// claimOutputs adds the outputs of a file to owners, or returns why the file must not be read.
func (p *pass) claimOutputs(path string, owners outputOwners) error {
	locations := p.tap.outputsOf(path)
	for _, location := range locations {
		if _, isInput := p.rows[location]; isInput {
			return fmt.Errorf("its output would replace the input %s: write the outputs to another directory", location)
		}
		for _, other := range owners[filetable.FoldName(location)] {
			if other.Source != path && (other.Location == location || ignoresCase(location)) {
				return fmt.Errorf("its output %s belongs to %s: rename or exclude one of the two, "+
					"or delete that output if the other is gone", location, other.Source)
			}
		}
	}
	for _, location := range locations {
		key := filetable.FoldName(location)
		owners[key] = append(owners[key], filetable.Output{Location: location, Source: path})
	}
	return nil
}

// ignoresCase reports whether the disk of a path, which need not exist, takes names that differ in letter case for one.
func ignoresCase(path string) bool {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		name := filepath.Base(path)
		if info, err := os.Lstat(path); err == nil && strings.ToUpper(name) != name {
			other, err := os.Lstat(filepath.Join(filepath.Dir(path), strings.ToUpper(name)))
			return err == nil && os.SameFile(info, other)
		}
	}
	return false
}

// resumeLoggedPass returns a reader of the logged files from a position on. With fromStart, it reads all of them, and from is
// the position after the first record.
func (t incrementalTap) resumeLoggedPass(ctx context.Context, partition string, from filepos.Position, fromStart bool) (stream.Reader, error) {
	table, role := t.table()
	log, err := table.OpenLog(role)
	if err != nil {
		return nil, fmt.Errorf("open the log of input files: %w", err)
	}
	if log == nil || log.Gen != connector.FirstID(ctx).Gen || log.SettingsDigest != t.perInputSinks().SettingsDigest {
		return nil, errors.Join(connector.RoutineReset("its unfinished files start over"), log.Close())
	}
	first := 0
	p, err := t.newMatchedPass(ctx, partition, from.Name)
	if err == nil && !fromStart {
		first, err = ackInputsBefore(log, t.withFileName(from))
	}
	if err == nil {
		err = p.planLoggedFiles(log.Inputs[first:])
	}
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	p.isResumed, p.ageCutoff = true, from.AgeCutoff
	if fromStart {
		from = filepos.Position{RuleHash: from.RuleHash}
	} else if from.Offset > 0 {
		p.tasks[0].from = filepos.ChecksummedOffset{from.Offset, from.TrailingSum, from.PassProgress().FullCRC, from.EventOverlap}
	}
	return t.newLoggingReader(ctx, p, log, first, from)
}

// ackInputsBefore appends the acks that a checkpoint implies, and returns the index of the first file that it has not passed.
func ackInputsBefore(log *filetable.InputLog, checkpoint filepos.Position) (first int, _ error) {
	first = slices.IndexFunc(log.Inputs, func(in *filetable.LoggedInput) bool { return in.Path == checkpoint.Path() })
	if first >= 0 && checkpoint.Offset == 0 { // The position is just after that file.
		first++
	}
	if first < 0 || slices.ContainsFunc(log.Inputs[:first], func(in *filetable.LoggedInput) bool { return !in.IsRead }) {
		return 0, connector.RoutineReset("the log of its files ends before its checkpoint")
	}
	for _, in := range log.Inputs[:first] {
		if !in.IsAcked {
			if err := log.AppendAck(in.Index); err != nil {
				return 0, err
			}
		}
	}
	return first, nil
}

// planLoggedFiles adds a task for each of the inputs, which must be unchanged. The last ones may be gone instead, since the
// record IDs of the others do not depend on them. The end of the generation abandons those.
func (p *pass) planLoggedFiles(inputs []*filetable.LoggedInput) error {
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
