package inputfile

// This file handles positions that earlier releases have stored for JSON files.
//
// weir converts JSON in other layouts to one document per line, and a position is an offset in that converted text. Earlier
// releases converted less, so their offsets count another text. Only a position's checksum reveals which, so the functions here
// try each. A file is finished in the way in which it was started.

import (
	"context"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
)

// A JSONConversion says what a tap without the key `json` makes of a JSON file.
type JSONConversion int

// The conversions, newest first.
const (
	SplitArrays    JSONConversion = iota // see text.WithJSONFileRows
	SplitDocuments                       // up to 0.13.0
	SplitNothing                         // before 0.4.0
)

// Apply returns settings under which a tap converts no more than c does.
func (c JSONConversion) Apply(cfg text.Config) text.Config {
	if c != SplitArrays {
		cfg = text.WithJSONFileRows(cfg, false)
	}
	cfg.JSON = cfg.JSON && c != SplitNothing
	return cfg
}

// formerConversions returns the earlier conversions that may give another text for a file than its decoder, which may be nil.
func formerConversions(cfg text.Config, name string, decoder *text.FileDecoder) (former []JSONConversion) {
	if cfg.Events != nil || cfg.JSONPath != "" || decoder == nil || decoder.Converter() == nil {
		return nil
	}
	if text.ReadsJSONFileRows(cfg, name) {
		former = append(former, SplitDocuments)
	}
	if cfg.JSON {
		former = append(former, SplitNothing)
	}
	return former
}

// FormerConversions returns the conversions by which an earlier release may have read the file.
func (in *File) FormerConversions(cfg text.Config) []JSONConversion {
	return formerConversions(cfg, in.Name(), in.decoder)
}

// SeekWithLegacyJSONFallback advances an open file to the stored position pos, and verifies the position's checksum.
// If that does not match the converted text, it reopens the file with each former conversion and tries again. It returns the
// file to read. After an error, no file is left open. objects gives access to an object store, and is nil for a local
// file.
func SeekWithLegacyJSONFallback(cfg text.Config, objects *ObjectView, path string, file *File, pos filepos.Position) (*File, error) {
	err := file.SeekAndVerify(pos, 0) // 0: the text starts at the beginning of the file
	if err == nil {
		return file, nil
	}
	file.Close()
	for _, conversion := range file.FormerConversions(cfg) {
		former, openErr := Open(conversion.Apply(cfg), objects, path)
		if openErr != nil {
			return nil, openErr
		}
		if former.SeekAndVerify(pos, 0) == nil {
			former.JSONConversion = conversion
			return former, nil
		}
		former.Close()
	}
	return nil, err
}

// ScanRecordedPrefix rereads the start of a file, as far as the tap has read it before, so that the caller can tell
// whether it has changed. e is the file's entry in the read history, which gives the size and the checksums of that
// prefix. If only the text of a former conversion matches e, the result describes that text.
func ScanRecordedPrefix(ctx context.Context, cfg text.Config, objects *ObjectView, path string, e filepos.Entry) (prefixScan, error) {
	prefix, err := ScanPrefix(ctx, cfg, objects, path, 0, e.Size)
	if !prefix.SplitsJSON() || prefix.Matches(e) {
		return prefix, err
	}
	for _, conversion := range prefix.formerConversions {
		if former, formerErr := ScanPrefix(ctx, conversion.Apply(cfg), objects, path, 0, e.Size); former.Matches(e) {
			return former, formerErr
		}
	}
	return prefix, err
}

// SplitsJSON reports whether the file holds JSON that was converted to lines although the tap lacks the key `json`.
func (p prefixScan) SplitsJSON() bool { return len(p.formerConversions) > 0 }
