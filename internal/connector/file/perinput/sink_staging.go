package perinput

// This file builds the output of one input in the staging directory of a sink. Text is appended to a staged file as it
// arrives. CSV and Parquet come from a write.RowEncoder that sees only this input, so it infers the input's own columns.
//
// A Flush would end the sample from which that sink infers the columns, which would then depend on timing. It would also give a small
// Parquet file many row groups. The first records are therefore spooled as they are, and the encoder is flushed only once they are
// enough, or the input is complete. After a restart, the spooled records are given to a new encoder.

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/base/varint"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/file/write"
	"weir/internal/connector/filetable"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

const (
	// minSpoolBytes is how much is spooled even if the columns are known. It makes a row group of a useful size.
	minSpoolBytes = 4 << 20
	// maxSpoolBytes ends a sample of very long rows, which is also in memory.
	maxSpoolBytes = 64 << 20
	// encoderIdleTimeout is how long an output without new rows keeps its encoder. One slow record in each of many files would
	// otherwise hold all their samples in memory.
	encoderIdleTimeout = 5 * time.Second
)

// stagedState describes the staged file of an output. The zero value means that there is none yet.
type stagedState struct {
	// Number counts the files of the output, from 1. One that cannot be appended to gets a successor, and stays until that is committed.
	Number  int
	Size    int64
	IsSpool bool   `json:",omitempty"` // the file holds records (see appendSpooled), and not the start of the output
	Schema  []byte `json:",omitempty"` // the columns, unless IsSpool is set
	// IsFinal is set once the staged file is the complete output. Stamp is then that of its move, which may be done.
	IsFinal bool            `json:",omitempty"`
	Stamp   filetable.Stamp `json:",omitzero"`
	// HasNoRows is set with IsFinal for an input without results.
	HasNoRows bool `json:",omitempty"`
	// HasNoFile is set with IsFinal for a Parquet output without columns.
	HasNoFile bool `json:",omitempty"`
	// IsWithheld is set with IsFinal if the earlier output has rows. See withheld.go.
	IsWithheld bool `json:",omitempty"`
	// IsLost is set if some acked rows cannot be published, so that the input must be read again.
	IsLost bool `json:",omitempty"`
}

// stagedOutput is the unpublished output of one input. The sink's lock protects it, and different outputs may be staged concurrently.
type stagedOutput struct {
	sink       *sink
	input      *loggedInput
	location   string // the final path
	stagedPath string // without the number
	// state describes what was written, which is ahead of the manifest during a commit, and after one has failed.
	state     stagedState
	lastWrite time.Time
	// replacedPaths has the staged files that are no longer needed once state is committed.
	replacedPaths []string
	// typesDigest is a hash of the columns of a final output. It is 0 if they are unknown.
	typesDigest uint64

	// dataError says why the rows cannot become the output. The tap reports it too, since it may notice the loss first.
	dataError string

	isLoaded bool
	encoder  *write.RowEncoder // nil for text that is copied unchanged
	// hasDeclaredColumns is set if the sink lists columns that the name of this output does not take away.
	hasDeclaredColumns bool
	// unstaged holds what the next stage appends: spooled records, or text before its compression.
	unstaged []byte
	// encoded holds what the encoder has flushed, and no staged file has yet: text, or Parquet files.
	encoded [][]byte
}

func (o *stagedOutput) path() string { return o.pathOf(o.state) }

func (o *stagedOutput) pathOf(state stagedState) string {
	return o.stagedPath + "." + strconv.Itoa(state.Number)
}

// hasOutputFile reports whether the staged file is the start of the output.
func (o *stagedOutput) hasOutputFile() bool { return o.state.Number > 0 && !o.state.IsSpool }

func (o *stagedOutput) isParquet() bool { return o.sink.cfg.Encoding != nil }

// isSpooling reports whether records go to the spool as well as to the encoder.
func (o *stagedOutput) isSpooling() bool {
	return o.encoder != nil && o.encoder.Encoding() != nil && !o.hasOutputFile()
}

func (o *stagedOutput) fillsRowGroup() bool { return o.isParquet() && !o.isSpooling() }

func (o *stagedOutput) bufferedBytes() int {
	if o.encoder == nil || o.isSpooling() {
		return len(o.unstaged)
	}
	return o.encoder.BufferedBytes()
}

// load creates the encoder, and restores its columns or its rows.
func (o *stagedOutput) load(ctx context.Context) error {
	if o.isLoaded || o.state.IsLost || !o.sink.cfg.ReadsJSON(o.sink.cfg.Template) {
		return nil
	}
	cfg := o.sink.configFor(o.location)
	cfg.Log, cfg.InputTables = o.sink.cfg.Log, nil
	if o.input.schema != nil || cfg.InputTypes {
		cfg.InputTables = o.describeInput
	}
	var err error
	if o.encoder, err = write.NewRowEncoder(ctx, cfg, o.state.Schema); err != nil {
		return o.explain(err)
	}
	o.hasDeclaredColumns = len(cfg.Columns) > 0
	if o.state.IsSpool {
		records, err := o.readSpool()
		if err != nil {
			return err
		}
		if err := o.encoder.Add(ctx, records, nil); err != nil {
			return o.explain(err)
		}
	}
	o.isLoaded = true
	return nil
}

// describeInput implements connector.SinkEnv.InputTables with what the tap has logged.
func (o *stagedOutput) describeInput(context.Context, int) ([]connector.InputTable, error) {
	if o.input.schema == nil {
		return nil, nil
	}
	var table connector.InputTable
	err := json.Unmarshal(o.input.schema, &table)
	table.Name = o.input.Path
	return []connector.InputTable{table}, err
}

// explain adds the input to an error of the encoder.
func (o *stagedOutput) explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("write the rows of %s: %w", o.input.Path, err)
}

// unloadIfIdle frees the encoder of an output whose rows are all staged.
func (o *stagedOutput) unloadIfIdle(now time.Time) {
	if now.Sub(o.lastWrite) > encoderIdleTimeout {
		o.encoder, o.unstaged, o.isLoaded = nil, nil, false
	}
}

// add buffers records in a loaded output, and adds the lines that it cannot store to rejected.
func (o *stagedOutput) add(ctx context.Context, records []stream.Record, rejected map[stream.ID]stream.FailedLines) error {
	switch {
	case o.state.IsLost:
		return nil
	case o.encoder == nil:
		format := o.sink.formats.Get().(*textformat.Format)
		defer o.sink.formats.Put(format)
		for i := range records {
			o.unstaged = format.AppendText(o.unstaged, &records[i])
		}
		return nil
	}
	if err := o.encoder.Add(ctx, records, rejected); err != nil {
		return o.explain(err)
	}
	if o.isSpooling() {
		for i := range records {
			o.unstaged = appendSpooled(o.unstaged, &records[i])
		}
	}
	return nil
}

// stage writes the buffered rows to the staged file, without syncing it.
func (o *stagedOutput) stage(ctx context.Context) error {
	spooledBytes := o.state.Size + int64(len(o.unstaged))
	switch {
	case o.state.IsLost:
		return nil
	case !o.isSpooling(), o.encoded != nil:
	case spooledBytes < minSpoolBytes, o.encoder.IsSampling() && spooledBytes < maxSpoolBytes:
		err := o.writeFile(o.state.Number > 0, stagedState{IsSpool: true}, diskio.WriteBytes(o.unstaged))
		if err == nil {
			o.unstaged = nil
		}
		return err
	}
	return o.stageEncoded(ctx)
}

// stageEncoded appends the buffered rows in the output's format. The spool, if any, is then no longer needed.
func (o *stagedOutput) stageEncoded(ctx context.Context) (err error) {
	text, header, next := o.unstaged, textformat.FormatOf("", o.sink.cfg.Header).Header(), stagedState{}
	if o.encoder != nil {
		encoded, err := o.encoder.Flush(ctx)
		if o.encoded = append(o.encoded, encoded...); err != nil {
			return o.explain(err)
		}
		if header = o.encoder.Header(); o.encoder.Encoding() != nil {
			next.Schema = o.encoder.Encoding().Schema()
		}
	}
	if hasWidened := o.state.Schema != nil && !bytes.Equal(o.state.Schema, next.Schema); hasWidened && o.hasOutputFile() {
		err := o.readFile(func(staged *io.SectionReader) error {
			return o.writeFile(false, next, func(w io.Writer) error { return o.encoder.ConvertFile(w, o.location, staged, o.state.Schema) })
		})
		if err != nil {
			return o.explain(err)
		}
	}
	switch {
	case o.encoder != nil && o.encoded == nil: // All new rows were rejected, so a CSV header may still be unknown.
	case o.isParquet():
		err = o.explain(o.stageParquet(next))
	default:
		if o.encoder != nil {
			text = slices.Concat(o.encoded...)
		}
		if !o.hasOutputFile() {
			text = slices.Concat(header, text)
		} else if len(text) == 0 {
			return nil
		}
		err = o.writeFile(o.hasOutputFile(), next, diskio.WriteBytes(o.compress(text)))
	}
	if err == nil {
		o.unstaged, o.encoded = o.unstaged[:0], nil
	}
	return err
}

// stageParquet adds the encoded files to the staged one.
func (o *stagedOutput) stageParquet(next stagedState) error {
	encoding := o.encoder.Encoding().(connector.FileEncoding)
	var files []*io.SectionReader
	for _, file := range o.encoded {
		files = append(files, io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file))))
	}
	if !o.hasOutputFile() && len(files) == 1 {
		return o.writeFile(false, next, diskio.WriteBytes(o.encoded[0]))
	} else if !o.hasOutputFile() {
		return o.writeFile(false, next, func(w io.Writer) error { return encoding.Join(w, files) })
	}
	return o.readFile(func(staged *io.SectionReader) error {
		suffix, err := encoding.AppendableSuffix(staged, files)
		if err != nil {
			return err
		} else if suffix != nil {
			return o.writeFile(true, next, diskio.WriteBytes(suffix))
		}
		return o.writeFile(false, next, func(w io.Writer) error { return encoding.Join(w, slices.Insert(files, 0, staged)) })
	})
}

func (o *stagedOutput) compress(text []byte) []byte {
	format := o.sink.formats.Get().(*textformat.Format)
	defer o.sink.formats.Put(format)
	if !format.IsCompressed() {
		return text
	}
	return format.AppendFrame(nil, text)
}

// readFile calls read with the staged file. If that has lost some of its content, it marks the output as lost instead.
func (o *stagedOutput) readFile(read func(*io.SectionReader) error) error {
	if o.state.IsLost = o.state.IsLost || !(diskio.OS{}).Exists(o.path()); o.state.IsLost {
		return nil
	}
	return diskio.WithFile(diskio.OS{}, o.path(), func(f diskio.File, size int64) error {
		if o.state.IsLost = size < o.state.Size; o.state.IsLost {
			return nil
		}
		return read(io.NewSectionReader(f, 0, o.state.Size))
	})
}

// writeFile appends to the staged file, or else starts its successor. It first removes what a crash has left after the known end.
// next has the other fields of the new state.
func (o *stagedOutput) writeFile(appends bool, next stagedState, fill func(io.Writer) error) error {
	if next.Number = o.state.Number + 1; appends {
		next.Number, next.Size = o.state.Number, o.state.Size
	}
	err := diskio.WithFile(diskio.OS{}, o.pathOf(next), func(f diskio.File, size int64) error {
		if next.IsLost = size < next.Size; next.IsLost {
			return nil
		}
		if size > next.Size {
			if err := f.Truncate(next.Size); err != nil {
				return err
			}
		}
		w := io.NewOffsetWriter(f, next.Size)
		err := fill(w)
		written, _ := w.Seek(0, io.SeekCurrent) // cannot fail
		next.Size += written
		return err
	})
	if err != nil {
		return err
	}
	if !appends && o.state.Number > 0 {
		o.replacedPaths = append(o.replacedPaths, o.path())
	}
	o.state = next
	return nil
}

// removeReplacedFiles ignores errors, because the sink empties its staging directory for the next generation.
func (o *stagedOutput) removeReplacedFiles() {
	for _, path := range o.replacedPaths {
		_ = os.Remove(path)
	}
	o.replacedPaths = nil
}

// finalize turns the staged file into the complete output, without syncing it. previous is what the table has about
// its location.
func (o *stagedOutput) finalize(ctx context.Context, previous filetable.Output) error {
	if o.state.IsFinal {
		return nil
	}
	if err := o.load(ctx); err != nil || o.state.IsLost {
		return err
	}
	hasNoRecords := o.state.Number == 0 && len(o.unstaged) == 0
	if err := o.stageEncoded(ctx); err != nil || o.state.IsLost {
		return err
	}
	hasNoRows := hasNoRecords || !o.hasOutputFile()
	var err error
	switch {
	case o.isParquet() && o.hasOutputFile():
		if err = o.explain(o.readFile(o.sealParquet)); err == nil {
			err = o.explain(o.adoptCommonColumns())
		}
	case o.isParquet():
		err = o.explain(o.stageEmptyParquet(ctx))
	case o.hasOutputFile(): // Appending nothing checks the size.
		if err = o.writeFile(true, o.state, diskio.WriteBytes(nil)); o.state.Schema != nil {
			o.typesDigest = xxh3.Hash(o.state.Schema)
		}
	default: // The encoder has had no rows.
		err = o.writeFile(false, stagedState{}, diskio.WriteBytes(o.compress(o.encoder.Header())))
	}
	o.state.HasNoRows, o.state.IsWithheld = hasNoRows, o.sink.cfg.RunHasDataDir && o.replacesRows(previous)
	if err == nil && !o.state.IsLost && !o.state.HasNoFile {
		var move publish.Step
		move, err = publish.NewMove(o.path(), o.location)
		o.state.Stamp = move.Stamp
	}
	o.state.IsFinal = err == nil
	return err
}

// replacesRows reports whether the file at the output's location may have rows that are still wanted.
func (o *stagedOutput) replacesRows(previous filetable.Output) bool {
	if previous.HasNoRows || previous.IsObsolete {
		return false
	}
	if publish.IsObject(o.location) {
		return !publish.IsGone(o.location)
	}
	info, err := os.Lstat(o.location)
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}

// publication returns the steps that give a final output its name, or its hidden one if it is withheld.
func (o *stagedOutput) publication() (p publish.Publication) {
	switch {
	case o.state.IsLost, o.state.HasNoFile && o.state.IsWithheld:
	case o.state.HasNoFile:
		p.Steps = []publish.Step{{From: o.location, Owner: o.sink.owner}}
	case o.state.IsWithheld:
		p.Steps = []publish.Step{{From: o.path(), To: withheldPath(o.sink.cfg.FileTable, o.location), Stamp: o.state.Stamp}}
	default:
		p.Steps = []publish.Step{{From: o.path(), To: o.location, Stamp: o.state.Stamp, Owner: o.sink.owner}}
	}
	return p
}

// sealParquet appends what a Parquet file needs before it is published.
func (o *stagedOutput) sealParquet(staged *io.SectionReader) (err error) {
	var suffix []byte
	if o.sink.cfg.GetsSlices {
		if suffix, err = o.sink.cfg.SealingSuffix(staged); err != nil {
			return err
		}
	}
	if err := o.writeFile(true, o.state, diskio.WriteBytes(suffix)); err != nil {
		return err
	}
	return o.readFile(func(sealed *io.SectionReader) error {
		o.typesDigest = pqfile.TypesDigest(sealed)
		return nil
	})
}

// stageEmptyParquet writes a file without rows, if its columns are declared, or are those of the input.
func (o *stagedOutput) stageEmptyParquet(ctx context.Context) error {
	cfg, encoding := o.sink.cfg, o.encoder.Encoding().(connector.FileEncoding)
	tables, err := o.describeInput(ctx, 1)
	if cfg.InputTypes && tables != nil && err == nil {
		err = encoding.ChooseSchema(nil, nil, tables, cfg.Log)
	} else if err == nil && (cfg.InputTypes || !o.hasDeclaredColumns) {
		o.state.HasNoFile = true
		return nil
	}
	if err != nil {
		return err
	}
	empty, err := encoding.NewRowBuffer().Finish()
	if err != nil {
		return err
	}
	return o.writeFile(false, stagedState{}, diskio.WriteBytes(empty))
}

// appendSpooled appends the number of a record's headers as a uvarint, and then their names and values and the body, each with its
// length.
func appendSpooled(b []byte, r *stream.Record) []byte {
	body, header := docbuffer.Pack(r.Body, r.Header, r.Buffers)
	b = binary.AppendUvarint(b, uint64(len(header)))
	for name, value := range header {
		b = varint.AppendBytes(varint.AppendBytes(b, name), value)
	}
	return varint.AppendBytes(b, body)
}

// readSpool returns the committed records of the spool, or marks the output as lost.
func (o *stagedOutput) readSpool() (records []stream.Record, _ error) {
	err := o.readFile(func(staged *io.SectionReader) error {
		spool := make([]byte, staged.Size())
		if _, err := io.ReadFull(staged, spool); err != nil {
			return err
		}
		var isValid bool
		if records, isValid = decodeSpool(spool); !isValid {
			records, o.state.IsLost = nil, true
		}
		return nil
	})
	return records, err
}

func decodeSpool(spool []byte) (records []stream.Record, isValid bool) {
	in := varint.Reader{Rest: spool}
	for len(in.Rest) > 0 && !in.Short {
		r := stream.Record{ID: stream.ID{Seq: uint64(len(records))}}
		for n := in.Uvarint(); n > 0 && !in.Short; n-- {
			if r.Header == nil {
				r.Header = make(map[string]string)
			}
			name := string(in.Bytes())
			r.Header[name] = string(in.Bytes())
		}
		r.Body, r.Header, r.Buffers = docbuffer.Unpack(in.Bytes(), r.Header)
		records = append(records, r)
	}
	return records, !in.Short
}
