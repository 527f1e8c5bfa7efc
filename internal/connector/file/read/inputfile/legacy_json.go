package inputfile

// This file handles positions that releases before 0.4.0 have stored.
//
// If a file has several JSON documents on one line, weir splits them: it converts the text to one document per line, and
// a position is an offset in that converted text. The old releases did not convert, so their offsets count the file's own
// bytes. Only a position's checksum reveals which of the two it counts, so the functions here try both. A file that was
// started without the conversion is also finished without it.

import (
	"context"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
)

// WithoutJSONSplitting returns settings under which the JSON documents of a file are left as they are.
func WithoutJSONSplitting(cfg text.Config) text.Config {
	cfg.JSON = false
	return cfg
}

// splitsJSONImplicitly reports whether decoder, which may be nil, converts JSON documents to lines although the tap does
// not have the key `json` in the pipeline file.
func splitsJSONImplicitly(cfg text.Config, decoder *text.FileDecoder) bool {
	return cfg.JSON && cfg.Events == nil && cfg.JSONPath == "" && decoder != nil && decoder.Converter() != nil
}

// SplitsJSONImplicitly reports whether the file's JSON documents are converted to lines although cfg lacks the key `json`.
func (in *File) SplitsJSONImplicitly(cfg text.Config) bool {
	return splitsJSONImplicitly(cfg, in.decoder)
}

// SeekWithLegacyJSONFallback advances an open file to the stored position pos, and verifies the position's checksum.
// If that does not match the converted text, it reopens the file without the conversion and tries again. It returns the
// file to read. After an error, no file is left open. objects gives access to an object store, and is nil for a local
// file.
func SeekWithLegacyJSONFallback(cfg text.Config, objects *ObjectView, path string, file *File, pos filepos.Position) (*File, error) {
	err := file.SeekAndVerify(pos, 0) // 0: the text starts at the beginning of the file
	if err == nil {
		return file, nil
	}
	file.Close()
	if !splitsJSONImplicitly(cfg, file.decoder) {
		return nil, err
	}
	unconverted, openErr := Open(WithoutJSONSplitting(cfg), objects, path)
	if openErr != nil {
		return nil, openErr
	}
	if unconverted.SeekAndVerify(pos, 0) != nil {
		unconverted.Close()
		return nil, err
	}
	unconverted.JSONUnsplit = true // the rest of the file is read without the conversion too
	return unconverted, nil
}

// ScanRecordedPrefix rereads the start of a file, as far as the tap has read it before, so that the caller can tell
// whether it has changed. e is the file's entry in the read history, which gives the size and the checksums of that
// prefix. If only the unconverted text matches e, the result describes the unconverted text.
func ScanRecordedPrefix(ctx context.Context, cfg text.Config, objects *ObjectView, path string, e filepos.Entry) (prefixScan, error) {
	prefix, err := ScanPrefix(ctx, cfg, objects, path, 0, e.Size)
	if !prefix.SplitsJSON || prefix.Matches(e) {
		return prefix, err
	}
	if unconverted, unconvertedErr := ScanPrefix(ctx, WithoutJSONSplitting(cfg), objects, path, 0, e.Size); unconverted.Matches(e) {
		return unconverted, unconvertedErr
	}
	return prefix, err
}
