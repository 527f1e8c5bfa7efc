// Package filetable records what a pipeline has done with each file of `records: file`, or of a tap whose rows go
// to a sink with {input}.
//
// A tap keeps a row for each input, and a sink that names its outputs adds each name to the table before it writes that
// output. The rest follows from those facts:
//
//   - A tap sends a file unless its row is Done and has the file's digest.
//   - A tap does not read an output.
//   - A sink keeps the output of one input from another input, and from an older version of its own.
//   - A run finds the outputs that have gone missing, and marks their inputs Redo.
//   - An update marks outputs as obsolete, and finally removes those that no sink has claimed again.
//
// Paths within the directory of the pipeline file are stored relative to it, so that the directory can be moved.
package filetable

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/text/unicode/norm"

	"weir/internal/base/varint"
	"weir/internal/record/fileref"
)

// HeaderVersion is the header that holds the Version of the input from which a record descends.
const HeaderVersion = fileref.HeaderVersion

// A Version identifies one content of an input, and orders it among the others of the same path.
type Version struct {
	ReadAt int64  // when a tap first read this content, in Unix nanoseconds
	Digest uint64 // the hash of the record's body, which for a large file consists of its size and digest
}

// Next returns the version of the content that has followed v. It is later than v even if the clock was set back.
func (v Version) Next(digest uint64, now time.Time) Version {
	if v.Digest == digest {
		return v
	}
	return Version{max(now.UnixNano(), v.ReadAt+1), digest}
}

// Supersedes reports whether v is a later and different content than other.
func (v Version) Supersedes(other Version) bool {
	return v.ReadAt > other.ReadAt && v.Digest != other.Digest
}

// String returns the value for HeaderVersion.
func (v Version) String() string { return fmt.Sprintf("%d-%016x", v.ReadAt, v.Digest) }

// VersionOf returns the version in a record's headers, or the zero value. Releases up to 0.6.0 sent none.
func VersionOf(header map[string]string) (v Version) {
	if text := header[HeaderVersion]; text == "" {
		return v
	} else if _, err := fmt.Sscanf(text, "%d-%x", &v.ReadAt, &v.Digest); err != nil {
		return Version{}
	}
	return v
}

// Status says how far an input has got. The values are stored.
type Status uint8

const (
	Sent Status = iota + 1 // the tap has sent the file, and has no ack for it
	Done                   // the file is acked: its outputs or its dead letter are stored
	Redo                   // the file is due although it is unchanged, because an output is missing
)

// Input is the row of one file of one tap. The zero value stands for a file without a row.
type Input struct {
	Version
	Status Status
	// Fingerprint is a hash of the file's metadata. While that is unchanged, the digest is known without reading the file.
	Fingerprint uint64
	// Size and CRC describe the content as the tap's read history does.
	Size int64
	CRC  uint32
}

// Output is a file or an object that a sink has written, or is about to write.
type Output struct {
	Location string // a path, or the address of an object
	// Source is the path of the input. For a record that is not from a file, it is the record's ID instead, and IsFromFile
	// is false. It is "" once --from-start has released the name.
	Source     string
	IsFromFile bool
	Version    // of the input
	// ContentDigest is the digest of the output itself. It is set only if the output replaces its own input.
	ContentDigest uint64
	// IsObsolete is set from when the input is due again until a sink claims the name. Any input may do that.
	IsObsolete bool
	// IsPerInput is set for the output of a sink with {input}. HasNoFile is set if its input has yielded no file.
	IsPerInput, HasNoFile bool
	// HasNoRows is set if such an output is known to be empty.
	HasNoRows bool
	// IsWithheld is set if the file at Location still has the rows of an earlier Version. HasNoFile then describes Result.
	IsWithheld bool
	// AwaitsCheck is set with IsWithheld until a run has compared the dead letters of the input with DeadLines.
	AwaitsCheck bool
	Result      Result
	// DeadLines is the number of lines that the file at Location lacks, because they have become dead letters.
	DeadLines uint64
	// EmptyContent is the result that release 0.11.0 has withheld, with AwaitsCheck and without Result.
	EmptyContent string
}

// A Result is what a withheld Output would become.
type Result struct {
	IsStored  bool // false once it was discarded
	HasNoRows bool
	Stamp     Stamp
}

// A Stamp tells a new file from the one that it replaces, also after it has been renamed.
type Stamp struct {
	Size    int64 `json:"size"`
	ModTime int64 `json:"mod_time"` // in Unix nanoseconds
}

// FoldName returns the same string for all names that a disk may take for one, because it ignores letter case or the
// Unicode normalization form.
func FoldName(name string) string { return strings.ToLower(strings.ToUpper(norm.NFC.String(name))) }

// Input returns the row of a tap's file.
func (tx *Tx) Input(tap, path string) Input {
	return decodeInput(tx.inputs.Get(tx.inputKey(tap, path)))
}

// PutInput stores the row of a tap's file.
func (tx *Tx) PutInput(tap, path string, in Input) {
	if old := tx.Input(tap, path); old.Digest != 0 && old.Digest != in.Digest {
		select {
		case tx.table.Edited <- path:
		default:
		}
	}
	tx.put(tx.inputs, tx.inputKey(tap, path), in.encode())
}

// DeleteInput removes the row of a tap's file.
func (tx *Tx) DeleteInput(tap, path string) { tx.remove(tx.inputs, tx.inputKey(tap, path)) }

// InputPaths returns the paths of all rows of a tap.
func (tx *Tx) InputPaths(tap string) (paths []string) {
	tx.each(tx.inputs, func(key, _ []byte) {
		if stored, isOfTap := strings.CutPrefix(string(key), tap+"\x00"); isOfTap {
			paths = append(paths, tx.table.LoadedPath(stored))
		}
	})
	return paths
}

// MoveInputs records that the directory of some inputs has moved. newPaths maps their previous paths to the present ones.
func (tx *Tx) MoveInputs(tap string, newPaths map[string]string) {
	for from, to := range newPaths {
		if in := tx.Input(tap, from); in != (Input{}) {
			tx.DeleteInput(tap, from)
			tx.PutInput(tap, to, in)
		}
	}
	for _, out := range tx.AllOutputs(func(out Output) bool { return newPaths[out.Source] != "" }) {
		out.Source = newPaths[out.Source]
		tx.PutOutput(out)
	}
}

func (tx *Tx) inputKey(tap, path string) []byte {
	return []byte(tap + "\x00" + tx.table.StoredPath(path))
}

// Output returns the output at a location.
func (tx *Tx) Output(location string) (_ Output, found bool) {
	for _, out := range tx.SimilarOutputs(location) {
		if out.Location == location {
			return out, true
		}
	}
	return Output{}, false
}

// SimilarOutputs returns the outputs whose locations have the same FoldName as the given one.
func (tx *Tx) SimilarOutputs(location string) []Output {
	return tx.table.decodeOutputs(tx.outputs.Get(tx.outputKey(location)))
}

// PutOutput stores an output, in place of any other at its location.
func (tx *Tx) PutOutput(out Output) { tx.replaceOutput(out.Location, out) }

// DeleteOutput removes the output at a location from the table.
func (tx *Tx) DeleteOutput(location string) { tx.replaceOutput(location) }

func (tx *Tx) replaceOutput(location string, replacement ...Output) {
	others := slices.DeleteFunc(tx.SimilarOutputs(location), func(out Output) bool { return out.Location == location })
	if all := append(replacement, others...); len(all) > 0 {
		tx.put(tx.outputs, tx.outputKey(location), tx.table.encodeOutputs(all))
	} else {
		tx.remove(tx.outputs, tx.outputKey(location))
	}
}

// AllOutputs returns the outputs for which keep returns true.
func (tx *Tx) AllOutputs(keep func(Output) bool) (all []Output) {
	tx.each(tx.outputs, func(_, value []byte) {
		all = append(all, slices.DeleteFunc(tx.table.decodeOutputs(value), func(out Output) bool { return !keep(out) })...)
	})
	return all
}

func (tx *Tx) outputKey(location string) []byte {
	return []byte(FoldName(tx.table.StoredPath(location)))
}

// StoredPath replaces the directory of the pipeline file by "./".
func (t *Table) StoredPath(path string) string {
	if rest, isWithin := strings.CutPrefix(path, t.pipelineDir+"/"); isWithin && t.pipelineDir != "" {
		return "./" + rest
	}
	return path
}

// LoadedPath is the inverse of StoredPath.
func (t *Table) LoadedPath(stored string) string {
	if rest, isWithin := strings.CutPrefix(stored, "./"); isWithin && t.pipelineDir != "" {
		return t.pipelineDir + "/" + rest
	}
	return stored
}

// encode returns the fields as uvarints. Like every stored value, it starts with ReadAt, by which rows are evicted.
func (in Input) encode() (b []byte) {
	for _, n := range [...]uint64{uint64(in.ReadAt), in.Digest, uint64(in.Status), in.Fingerprint, uint64(in.Size), uint64(in.CRC)} {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func decodeInput(b []byte) Input {
	r := varint.Reader{Rest: b}
	in := Input{Version{int64(r.Uvarint()), r.Uvarint()}, Status(r.Uvarint()), r.Uvarint(), int64(r.Uvarint()), uint32(r.Uvarint())}
	if r.Short {
		return Input{}
	}
	return in
}

// The stored flags of an Output.
const (
	flagFromFile = 1 << iota
	flagObsolete
	flagPerInput
	flagNoFile
	flagNoRows
	flagWithheld
	flagAwaitsCheck
	flagResult
	flagResultNoRows
	flagDeadLines
)

// encodeOutputs returns, for each output, ReadAt, Digest, ContentDigest and the flags as uvarints, and then Location and
// Source with their lengths. With AwaitsCheck, EmptyContent follows likewise. The stamp of a stored Result and any DeadLines
// come last, as uvarints.
func (t *Table) encodeOutputs(outputs []Output) (b []byte) {
	for _, out := range outputs {
		var flags uint64
		for bit, isSet := range [...]bool{out.IsFromFile, out.IsObsolete, out.IsPerInput, out.HasNoFile, out.HasNoRows, out.IsWithheld,
			out.AwaitsCheck, out.Result.IsStored, out.Result.HasNoRows, out.DeadLines > 0} {
			if isSet {
				flags |= 1 << bit
			}
		}
		for _, n := range [...]uint64{uint64(out.ReadAt), out.Digest, out.ContentDigest, flags} {
			b = binary.AppendUvarint(b, n)
		}
		b = varint.AppendBytes(varint.AppendBytes(b, t.StoredPath(out.Location)), t.StoredPath(out.Source))
		if out.AwaitsCheck {
			b = varint.AppendBytes(b, out.EmptyContent)
		}
		if out.Result.IsStored {
			b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(out.Result.Stamp.Size)), uint64(out.Result.Stamp.ModTime))
		}
		if out.DeadLines > 0 {
			b = binary.AppendUvarint(b, out.DeadLines)
		}
	}
	return b
}

func (t *Table) decodeOutputs(b []byte) (outputs []Output) {
	for r := (varint.Reader{Rest: b}); len(r.Rest) > 0; {
		out := Output{Version: Version{int64(r.Uvarint()), r.Uvarint()}, ContentDigest: r.Uvarint()}
		flags := r.Uvarint()
		out.IsFromFile, out.IsObsolete = flags&flagFromFile != 0, flags&flagObsolete != 0
		out.IsPerInput, out.HasNoFile = flags&flagPerInput != 0, flags&flagNoFile != 0
		out.HasNoRows, out.IsWithheld = flags&flagNoRows != 0, flags&flagWithheld != 0
		out.Location = t.LoadedPath(string(r.Bytes()))
		out.Source = t.LoadedPath(string(r.Bytes()))
		if out.AwaitsCheck = flags&flagAwaitsCheck != 0; out.AwaitsCheck {
			out.EmptyContent = string(r.Bytes())
		}
		if flags&flagResult != 0 {
			out.Result = Result{true, flags&flagResultNoRows != 0, Stamp{int64(r.Uvarint()), int64(r.Uvarint())}}
		}
		if flags&flagDeadLines != 0 {
			out.DeadLines = r.Uvarint()
		}
		if !r.Short {
			outputs = append(outputs, out)
		}
	}
	return outputs
}
